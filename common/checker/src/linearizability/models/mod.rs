//! Sequential models of common objects.

mod appends;
mod kv;
mod kv_op;
mod multi_register;
mod mutex;
mod register;
mod set;

pub use self::{
    kv::{Held, Kv, Versions},
    kv_op::{Condition, KvAction, KvOp},
    multi_register::{MultiRegister, MultiRegisterAccess, MultiRegisterOp},
    mutex::{Mutex, MutexOp},
    register::{RegisterAction, RegisterOp, Registers},
    set::{Set, SetOp},
};
