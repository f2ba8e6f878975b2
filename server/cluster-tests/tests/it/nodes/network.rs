//! A network in memory, with partitions and a record of the traffic.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, duplex, split},
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

use trandb_cluster::{
    ids::GroupId,
    node::testing::is_recovery_request,
    peer::{
        frame::{Decoder, Encoder, Message},
        network::{Accept, Network},
    },
};

/// A connection carries [`PACKET_BYTES`] in this time, in each direction.
pub(super) const LATENCY: Duration = Duration::from_millis(1);
const PACKET_BYTES: usize = 4_096;

/// The additional latency of a machine that is far away.
const FAR_LATENCY: Duration = Duration::from_millis(190);

/// The network between all machines. Clones are the same network.
#[derive(Clone, Default)]
pub(super) struct Switch {
    state: Arc<Mutex<State>>,
    partition: watch::Sender<Partition>,
}

#[derive(Default)]
struct Partition {
    /// The machines that reach only each other, and the bridge.
    isolated: BTreeSet<usize>,
    /// A machine that reaches all others.
    bridge: Option<usize>,
    /// A machine that can call the others, but that nobody can call.
    firewalled: Option<usize>,
}

#[derive(Default)]
struct State {
    listeners: BTreeMap<String, (Process, mpsc::UnboundedSender<DuplexStream>)>,
    /// Each machine with the addresses that it has called.
    dialed: BTreeSet<(usize, String)>,
    /// The requests outside of Raft groups, while they are recorded.
    requests: Option<Vec<(GroupId, Bytes)>>,
    /// The number of messages of any kind, while requests are recorded.
    message_count: u32,
    /// A machine that is far from all others.
    far: Option<usize>,
    /// A machine that cannot decode the requests of a recovery.
    earlier_release: Option<usize>,
}

#[derive(Clone)]
struct Process {
    machine: usize,
    has_ended: watch::Sender<bool>,
}

/// The access of one process to the network.
#[derive(Clone)]
pub(super) struct Port {
    switch: Switch,
    process: Process,
}

/// The incoming connections of one process.
pub(super) struct Incoming(mpsc::UnboundedReceiver<DuplexStream>);

impl Switch {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    /// Connects a new process of `machine`, which listens at `addr`.
    pub(super) fn plug(&self, machine: usize, addr: &str) -> (Port, Incoming) {
        let has_ended = watch::Sender::new(false);
        let process = Process { machine, has_ended };
        let (sender, incoming) = mpsc::unbounded_channel();
        let listener = (process.clone(), sender);
        self.state().listeners.insert(addr.to_owned(), listener);
        let switch = self.clone();
        (Port { switch, process }, Incoming(incoming))
    }

    /// Holds back all traffic between `machines` and the others. Ends the previous partition.
    pub(super) fn isolate(&self, machines: &[usize]) {
        self.isolate_with_bridge(machines, None);
    }

    /// Like [`isolate`](Self::isolate), but `bridge` reaches both sides.
    pub(super) fn isolate_with_bridge(&self, machines: &[usize], bridge: Option<usize>) {
        let isolated = machines.iter().copied().collect();
        self.partition.send_replace(Partition {
            isolated,
            bridge,
            ..Partition::default()
        });
    }

    /// Holds back the connections that other machines open to `machine`.
    pub(super) fn block_calls_to(&self, machine: usize) {
        self.partition
            .send_modify(|partition| partition.firewalled = Some(machine));
    }

    /// Ends the partition.
    pub(super) fn heal(&self) {
        self.isolate(&[]);
    }

    /// Puts `machine` far from all others. Must precede its first connection.
    pub(super) fn move_away(&self, machine: usize) {
        self.state().far = Some(machine);
    }

    /// Makes the requests of a recovery undecodable for the later connections to `machine`, as for an earlier release.
    pub(super) fn set_earlier_release(&self, machine: Option<usize>) {
        self.state().earlier_release = machine;
    }

    pub(super) fn has_dialed(&self, machine: usize, addr: &str) -> bool {
        self.state().dialed.contains(&(machine, addr.to_owned()))
    }

    /// Records the requests outside of Raft groups. Must precede the first connection.
    pub(super) fn record_requests(&self) {
        self.state().requests = Some(Vec::new());
    }

    pub(super) fn requests(&self) -> Vec<(GroupId, Bytes)> {
        self.state().requests.clone().expect("a record")
    }

    pub(super) fn message_count(&self) -> u32 {
        self.state().message_count
    }

    async fn wait_for_link(&self, [a, b]: [usize; 2]) {
        let mut partition = self.partition.subscribe();
        let link = partition.wait_for(
            |Partition {
                 isolated,
                 bridge,
                 firewalled,
             }| {
                let is_bridged = [Some(a), Some(b)].contains(bridge);
                (is_bridged || isolated.contains(&a) == isolated.contains(&b))
                    && *firewalled != Some(b)
            },
        );
        drop(link.await);
    }

    /// Carries a connection until both sides have closed it, or one of their processes ends.
    async fn relay(self, [a, b]: [Process; 2], streams: [DuplexStream; 2]) {
        let [(a_read, a_write), (b_read, b_write)] = streams.map(split);
        let link = [a.machine, b.machine];
        let there = self.carry(link, a_read, b_write);
        let back = self.carry(link, b_read, a_write);
        tokio::select! {
            biased;
            () = a.ended() => {}
            () = b.ended() => {}
            _ = async { tokio::try_join!(there, back) } => {}
        }
    }

    async fn carry(
        &self,
        link: [usize; 2],
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) -> io::Result<()> {
        let (mut decoder, mut unread) = (Decoder::default(), BytesMut::new());
        let mut packet = vec![0; PACKET_BYTES];
        loop {
            let bytes = from.read(&mut packet).await?;
            sleep(LATENCY).await;
            self.wait_for_link(link).await;
            if bytes == 0 {
                return to.shutdown().await;
            }
            if let State {
                requests: Some(requests),
                message_count,
                ..
            } = &mut *self.state()
            {
                unread.extend_from_slice(&packet[..bytes]);
                while let Some(message) = decoder.decode(&mut unread).expect("a frame") {
                    *message_count += 1;
                    if let Message::Request { group, body, .. } = message
                        && group >= GroupId::NODE
                    {
                        requests.push((group, body));
                    }
                }
            }
            to.write_all(&packet[..bytes]).await?;
        }
    }
}

/// Delays both directions of `stream` by [`FAR_LATENCY`], without lowering its bandwidth.
fn delayed(stream: DuplexStream) -> DuplexStream {
    let (outer, inner) = duplex(PACKET_BYTES);
    let [(a_read, a_write), (b_read, b_write)] = [stream, inner].map(split);
    tokio::spawn(delay(a_read, b_write));
    tokio::spawn(delay(b_read, a_write));
    outer
}

async fn delay(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
) -> io::Result<()> {
    let (sender, mut packets) = mpsc::unbounded_channel();
    let receive = async move {
        let mut packet = vec![0; PACKET_BYTES];
        while let bytes @ 1.. = from.read(&mut packet).await? {
            drop(sender.send((Instant::now() + FAR_LATENCY, packet[..bytes].to_vec())));
        }
        Ok(())
    };
    let send = async {
        while let Some((arrival, packet)) = packets.recv().await {
            sleep_until(arrival).await;
            to.write_all(&packet).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(receive, send).map(drop)
}

/// Passes `stream` on, with an unknown variant in place of each request of a recovery that arrives through it.
fn without_recoveries(stream: DuplexStream) -> DuplexStream {
    let (outer, inner) = duplex(PACKET_BYTES);
    let [(mut caller, mut to_caller), (mut callee, mut to_callee)] = [stream, inner].map(split);
    tokio::spawn(async move {
        let there = async {
            let (mut decoder, mut unread) = (Decoder::default(), BytesMut::new());
            while caller.read_buf(&mut unread).await? > 0 {
                while let Some(mut message) = decoder.decode(&mut unread).expect("a frame") {
                    if let Message::Request { group, body, .. } = &mut message
                        && is_recovery_request(*group, body)
                    {
                        *body = Bytes::from_static(&[127]);
                    }
                    let (mut encoder, mut frames) = (Encoder::new(message), BytesMut::new());
                    while encoder.remaining() > 0 {
                        encoder.put_frame(&mut frames);
                    }
                    to_callee.write_all(&frames).await?;
                }
            }
            to_callee.shutdown().await
        };
        let back = async {
            tokio::io::copy(&mut callee, &mut to_caller).await?;
            to_caller.shutdown().await
        };
        tokio::try_join!(there, back)
    });
    outer
}

impl Process {
    async fn ended(&self) {
        drop(self.has_ended.subscribe().wait_for(|ended| *ended).await);
    }
}

impl Port {
    /// Closes all connections of the process, and refuses new ones.
    pub(super) fn unplug(&self) {
        self.process.has_ended.send_replace(true);
    }
}

impl Network for Port {
    type Stream = DuplexStream;

    async fn connect(&self, addr: &str) -> io::Result<DuplexStream> {
        let (switch, caller) = (self.switch.clone(), self.process.clone());
        let listener = {
            let mut state = switch.state();
            state.dialed.insert((caller.machine, addr.to_owned()));
            state.listeners.get(addr).cloned()
        };
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let (callee, incoming) = listener.ok_or_else(refused)?;
        sleep(LATENCY).await;
        switch.wait_for_link([caller.machine, callee.machine]).await;
        let [(near, a), (far, b)] = [(); 2].map(|()| duplex(PACKET_BYTES));
        if *caller.has_ended.borrow() || *callee.has_ended.borrow() || incoming.send(far).is_err() {
            return Err(refused());
        }
        let is_far = |it: &Process| switch.state().far == Some(it.machine);
        let a = if is_far(&caller) == is_far(&callee) {
            a
        } else {
            delayed(a)
        };
        let is_earlier = switch.state().earlier_release == Some(callee.machine);
        let a = if is_earlier { without_recoveries(a) } else { a };
        tokio::spawn(switch.relay([caller, callee], [a, b]));
        Ok(near)
    }
}

impl Accept for Incoming {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.0.recv().await {
            Some(stream) => Ok((stream, ([127, 0, 0, 1], 0).into())),
            None => pending().await,
        }
    }
}
