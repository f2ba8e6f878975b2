"use strict"; // Generated from ../src by `just _javascript-client`. Do not edit.
// State that follows an asynchronous task through its `await`s, timers and callbacks.
//
// Node and Deno have `AsyncLocalStorage` and promise hooks. Other runtimes, such as browsers, cannot tell tasks apart.
const { isDeno, isNode } = require("./runtime.js");
const { nextTask } = require("./time.js");
const hooks = isNode || isDeno ? globalThis.process?.getBuiltinModule?.("node:v8").promiseHooks : undefined;
/** It also has the promises that `await`, `then`, `catch` and `finally` derive from such a promise. */ const awaited = new WeakMap();
/** A hook slows down every promise of the process, so it exists only while this set has a member. */ const followed = new Set();
let stopFollowing = ()=>{};
/** Without tasks, `enterWith` sets the value of all code, and the value of `run` lasts until the first `await`. */ function createTaskLocal() {
  if (hooks?.onBefore) return new (process.getBuiltinModule("node:async_hooks")).AsyncLocalStorage();
  let current;
  return {
    getStore: ()=>current,
    enterWith: (value)=>current = value,
    run (value, work) {
      const outer = current;
      current = value;
      try {
        return work();
      } finally{
        current = outer;
      }
    }
  };
}
/**
 * Returns a promise like `promise`, and the function that ends this arrangement. Each task that awaits the returned
 * promise calls `onResume`, just before it continues with the value.
 *
 * A call of `enterWith` there reaches only that task. Before the `await` it would also reach the task's caller, and
 * the tasks that the caller starts next, as in `Promise.all([a(), b()])`.
 */
function onAwaited(promise, onResume) {
  if (!hooks?.onBefore) return [
    promise.then((value)=>(onResume(value), value)),
    ()=>{}
  ];
  const state = {};
  const result = promise.then((value)=>{
    state.onResume = ()=>onResume(value);
    expectResumption(state);
    return value;
  });
  if (followed.size === 0) stopFollowing = hooks.onInit(followPromise);
  followed.add(state);
  awaited.set(result, state);
  return [
    result,
    ()=>followed.delete(state) && followed.size === 0 && stopFollowing()
  ];
}
function followPromise(promise, parent) {
  const state = awaited.get(parent);
  if (!state) return;
  awaited.set(promise, state);
  if (state.onResume) expectResumption(state);
}
/** The hook is added late, since it must run after the hook by which Node 20 switches to the task. */ function expectResumption(state) {
  const stop = hooks.onBefore((promise)=>awaited.get(promise) === state && state.onResume());
  void nextTask().then(()=>stop());
}
exports.createTaskLocal = createTaskLocal;
exports.onAwaited = onAwaited;
