//! The batcher between random requests and scripted leaders, on a paused clock.

use std::{sync::Mutex, time::Duration};

use futures_util::FutureExt as _;
use proptest::{collection::vec, prelude::*, sample::select};
use tokio::{runtime, time::sleep};
use trandb_common::{Value, Version};
use trandb_engine::{AttemptId, Condition, LogTime, Mutation, ReadReply, TimedWrite, Update};

use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(3);

/// The leader of this shard applies commands, and its responses are lost.
const CUT_OFF_SHARD: ShardId = ShardId(2);

/// The most replies in the response to a batch of reads.
const READS_PER_RESPONSE: usize = 3;

const MEMORY_FULL: RequestError = RequestError::MemoryFull { limit: 1, used: 1 };

/// A caller's request. Its key is its number among all calls.
#[derive(Debug, Clone)]
struct Call {
    shard: ShardId,
    /// The size of the value of a put; `None` for a read.
    value_bytes: Option<usize>,
    /// The leader's refusal of every batch with this put.
    refusal: Option<RequestError>,
    timeout: Duration,
    /// Whether the caller drops its future.
    gives_up: bool,
}

impl Call {
    fn request(&self, number: usize) -> ShardRequest {
        let key = Key::new(&number.to_string()).expect("legal");
        match self.value_bytes {
            None => ShardRequest::Read(key),
            Some(bytes) => ShardRequest::Execute(Command::Put {
                key,
                value: Value::try_from(vec![7; bytes]).expect("legal"),
                condition: Condition::default(),
            }),
        }
    }

    fn bytes(&self, number: usize) -> usize {
        match self.request(number) {
            ShardRequest::Execute(command) => Shard::command_bytes(&command),
            _ => number.to_string().len(),
        }
    }

    /// The result of the request if it travels alone.
    fn result_alone(&self, number: usize) -> Result<ShardResponse, RequestError> {
        match (self.value_bytes, &self.refusal, self.shard) {
            (None, _, CUT_OFF_SHARD) => Err(RequestError::Unavailable),
            (None, ..) => Ok(ShardResponse::Read(read_reply(number))),
            (_, Some(refusal), _) => Err(refusal.clone()),
            (.., CUT_OFF_SHARD) => Err(RequestError::Unknown),
            _ => Ok(ShardResponse::Executed(write_reply(number))),
        }
    }
}

/// A reply that only the read `number` gets.
fn read_reply(number: usize) -> ReadReply {
    ReadReply::Locked(AttemptId(number as u128))
}

/// A reply that only the put `number` gets.
fn write_reply(number: usize) -> Reply {
    Reply::Written(Version {
        epoch: 1,
        counter: number as u64,
    })
}

/// A request as a leader gets it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Message {
    /// The numbers of its calls.
    members: Vec<usize>,
    shard: ShardId,
    sent_at: Instant,
    deadline: Instant,
}

struct ScriptedLeaders {
    calls: Vec<Call>,
    messages: Mutex<Vec<Message>>,
    /// The numbers of the puts that have taken effect.
    applied: Mutex<Vec<usize>>,
}

impl ScriptedLeaders {
    fn new(calls: Vec<Call>) -> Arc<Self> {
        Arc::new(Self {
            calls,
            messages: Mutex::default(),
            applied: Mutex::default(),
        })
    }
}

impl Leaders for ScriptedLeaders {
    async fn send_to_leader(
        &self,
        shard: ShardId,
        request: &ShardRequest,
        deadline: Instant,
    ) -> Result<ShardResponse, RequestError> {
        let members = members(request);
        let is_batch = matches!(
            request,
            ShardRequest::ReadBatch(_) | ShardRequest::Execute(Command::Batch(_))
        );
        assert_eq!(is_batch, members.len() > 1, "one request is no batch");
        self.messages.lock().expect("no panic").push(Message {
            members: members.clone(),
            shard,
            sent_at: Instant::now(),
            deadline,
        });
        sleep(ROUND_TRIP).await;
        if request.is_command() {
            let refusal = |number: &usize| self.calls[*number].refusal.clone();
            members.iter().find_map(refusal).map_or(Ok(()), Err)?;
            self.applied.lock().expect("no panic").extend(&members);
        }
        let first = self.calls[members[0]].result_alone(members[0])?;
        let members = members.into_iter();
        Ok(match first {
            first if !is_batch => first,
            ShardResponse::Read(_) => {
                ShardResponse::ReadBatch(members.take(READS_PER_RESPONSE).map(read_reply).collect())
            }
            _ => ShardResponse::Executed(Reply::Batch(members.map(write_reply).collect())),
        })
    }
}

fn members(request: &ShardRequest) -> Vec<usize> {
    let of_key = |key: &Key| key.as_str().parse().expect("a number");
    let of_put = |put: &Command| of_key(put.key().expect("a put"));
    match request {
        ShardRequest::Read(key) => vec![of_key(key)],
        ShardRequest::ReadBatch(keys) => keys.iter().map(of_key).collect(),
        ShardRequest::Execute(Command::Batch(batch)) => {
            batch.commands().map(|put| of_put(&put)).collect()
        }
        ShardRequest::Execute(put) => vec![of_put(put)],
        other => panic!("no caller has sent {other:?}"),
    }
}

/// The model: the batches of the calls `turn`, which are made now.
fn expected_batches(leaders: &ScriptedLeaders, turn: std::ops::Range<usize>) -> Vec<Message> {
    let (calls, now) = (&leaders.calls, Instant::now());
    let kind = |number: usize| (calls[number].shard, calls[number].value_bytes.is_some());
    let mut batches = Vec::<Message>::new();
    for number in turn {
        let Call { shard, timeout, .. } = calls[number];
        let latest = batches
            .iter_mut()
            .rfind(|batch| kind(batch.members[0]) == kind(number));
        let open = latest.filter(|batch| {
            let bytes = batch.members.iter().map(|n| calls[*n].bytes(*n));
            bytes.sum::<usize>() < Limit::BatchBytes.get()
                && timeout.abs_diff(batch.deadline - now) <= BATCH_DEADLINE_SPREAD
        });
        match open {
            Some(batch) => batch.members.push(number),
            None => batches.push(Message {
                members: vec![number],
                shard,
                sent_at: now,
                deadline: now + timeout,
            }),
        }
    }
    batches
}

/// Makes the calls of each turn together, one turn a millisecond, and compares all effects with the model.
async fn check_turns(turns: &[Vec<Call>]) {
    let leaders = ScriptedLeaders::new(turns.concat());
    let batcher = RequestBatcher::spawn(Arc::clone(&leaders));
    let (mut expected, mut responses) = (Vec::new(), Vec::new());
    for turn in turns {
        let numbers = responses.len()..responses.len() + turn.len();
        expected.extend(expected_batches(&leaders, numbers.clone()));
        for (number, call) in numbers.zip(turn) {
            let deadline = Instant::now() + call.timeout;
            let response = batcher.send(call.shard, call.request(number), deadline);
            responses.push((!call.gives_up).then_some(response));
        }
        sleep(Duration::from_millis(1)).await;
    }
    // One round trip for the batch, and one for the members that are sent again.
    sleep(2 * ROUND_TRIP).await;

    let mut writes = Vec::new();
    for (number, (call, response)) in leaders.calls.iter().zip(responses).enumerate() {
        if let Some(response) = response {
            let result = tokio::task::unconstrained(response).now_or_never();
            let alone = Some(call.result_alone(number));
            assert_eq!(format!("{result:?}"), format!("{alone:?}"), "{number}");
        }
        if call.value_bytes.is_some() && call.refusal.is_none() {
            writes.push(number);
        }
    }
    let mut applied = leaders.applied.lock().expect("no panic").clone();
    applied.sort_unstable();
    assert_eq!(applied, writes, "each write takes effect once");

    let mut messages = leaders.messages.lock().expect("no panic").clone();
    for batch in &expected {
        let sent = messages.iter().position(|message| message == batch);
        messages.remove(sent.unwrap_or_else(|| panic!("{batch:?} is not in {messages:?}")));
    }
    for resent in messages {
        let is_origin = |batch: &Message| {
            matches!(resent.members[..], [number] if batch.members.contains(&number))
                && (batch.shard, batch.deadline) == (resent.shard, resent.deadline)
        };
        assert!(expected.iter().any(is_origin), "{resent:?}");
    }
}

fn calls() -> impl Strategy<Value = Call> {
    let refusal = select(vec![MEMORY_FULL, RequestError::DiskFull]);
    (
        0..=CUT_OFF_SHARD.0,
        prop::option::of(select(vec![1, 1, Limit::BatchBytes.get() / 2])),
        prop::option::weighted(0.1, refusal),
        select(vec![1_000, 1_000, 1_000, 1_000, 989, 990, 1_010, 1_011]),
        prop::bool::weighted(0.1),
    )
        .prop_map(|(shard, value_bytes, refusal, timeout_ms, gives_up)| Call {
            shard: ShardId(shard),
            value_bytes,
            refusal,
            timeout: Duration::from_millis(timeout_ms),
            gives_up,
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn batches_follow_the_model_and_change_no_result(
        turns in vec(vec(calls(), 1..50), 1..4),
    ) {
        let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(check_turns(&turns));
    }
}

/// The runtime never runs, so the queue fills. Its end then drops the queued requests.
#[test]
fn full_queue_refuses_and_dropped_commands_are_unknown() {
    let runtime = runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime");
    let batcher = {
        let _context = runtime.enter();
        RequestBatcher::spawn(ScriptedLeaders::new(Vec::new()))
    };
    let key = Key::new("k").expect("legal");
    let read = ShardRequest::Read(key.clone());
    let delete = ShardRequest::Execute(Command::Delete {
        key,
        condition: Condition::default(),
    });
    let send = |request: &ShardRequest| batcher.send(ShardId(0), request.clone(), Instant::now());
    (2..BATCH_QUEUE_MAX).for_each(|_| drop(send(&read)));
    let responses = [&read, &delete, &delete].map(send);
    drop(runtime);
    assert_eq!(
        responses.map(|response| response.now_or_never().and_then(Result::err)),
        [
            RequestError::Unavailable,
            RequestError::Unknown,
            RequestError::Overloaded
        ]
        .map(Some)
    );
}

#[test]
fn large_commands_and_large_replies_travel_alone() {
    let key = || Key::new("k").expect("legal");
    let value = |bytes| Value::try_from(vec![7; bytes]).expect("legal");
    let may_share = |mutation| {
        may_share_batch(&ShardRequest::Execute(Command::Write(Box::new(
            TimedWrite {
                mutation,
                condition: Condition::default(),
                now: LogTime(1),
            },
        ))))
    };
    let update = |update| Mutation::Update {
        key: key(),
        update,
        ttl: None,
    };
    assert!(may_share(Mutation::put(key(), value(1), None)));
    assert!(!may_share(Mutation::put(
        key(),
        value(Limit::BatchBytes.get()),
        None
    )));
    assert!(may_share(update(Update::Add(1))));
    assert!(!may_share(update(Update::Append(value(1)))));
    assert!(may_share_batch(&ShardRequest::Read(key())));
    assert!(!may_share_batch(&ShardRequest::ReadBatch(vec![key()])));
}
