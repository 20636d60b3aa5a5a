//! The connections between proxies. A publisher logs in to a subscriber's SQL port as a peer and
//! sends [`COMMAND`]; from then on the connection carries only [`Message`]s.

use super::Announcements;
use shardline_base::chain;
use shardline_model::id::Incarnation;
use shardline_txn::announce::{
    Link, RENEW_INTERVAL, Role, SUBSCRIPTION_PERIOD,
    message::{Message, PROTOCOL_VERSION},
};
use shardline_wire::Connection;
use std::{convert::Infallible, sync::Arc};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, timeout},
};

/// The command byte. The protocol version, the publisher, the subscriber and the link's number
/// follow, as 8 big-endian bytes each.
pub const COMMAND: u8 = 0xf0;
/// Maximum number of unsent messages. A link with more is closed.
const QUEUED_MAX: usize = 65_536;

impl Announcements {
    /// Returns the link that a [`COMMAND`] offers, if it is meant for this incarnation.
    pub fn offered_link(&self, command: &[u8]) -> Option<Link> {
        let (fields, []) = command.get(1..)?.as_chunks() else { return None };
        let [version, publisher, subscriber, number] =
            <[[u8; 8]; 4]>::try_from(fields).ok()?.map(u64::from_be_bytes);
        (version == PROTOCOL_VERSION && subscriber == self.incarnation.0)
            .then_some(Link { peer: Incarnation(publisher), number })
    }

    /// Receives a publisher's announcements until the link fails. That runs in the background, where
    /// no statement can delay a renewal.
    pub fn subscribe(self: Arc<Self>, link: Link, mut connection: Connection) {
        self.members_changed.notify_one();
        self.background.clone().spawn(async move {
            let reason = match connection.socket_mut().move_to_this_thread() {
                Ok(()) => self.serve(Role::Subscriber, link, &mut connection).await,
                Err(error) => error.to_string(),
            };
            tracing::debug!(publisher = %link.peer, reason, "stopped receiving commit announcements");
        });
    }

    /// Sends announcements on a connection that has just logged in. Returns why that ended.
    pub(super) async fn publish(&self, link: Link, connection: &mut Connection) -> String {
        let fields = [PROTOCOL_VERSION, self.incarnation.0, link.peer.0, link.number];
        connection.set_sequence(0);
        connection
            .queue_packet(&[&[COMMAND], fields.map(u64::to_be_bytes).as_flattened()].concat());
        let accepted = async {
            connection.flush().await.ok()?;
            // A subscriber begins with a renewal; anything else sends an error packet.
            while Message::decode(connection.buffered()).ok()?.is_none() {
                connection.read_some().await.ok().filter(|count| *count > 0)?;
            }
            Some(())
        };
        match timeout(SUBSCRIPTION_PERIOD, accepted).await {
            Ok(Some(())) => self.serve(Role::Publisher, link, connection).await,
            Ok(None) | Err(_) => "the proxy at that address did not subscribe".to_owned(),
        }
    }

    async fn serve(&self, role: Role, link: Link, connection: &mut Connection) -> String {
        let (sender, queue) = mpsc::channel(QUEUED_MAX);
        let is_open = self.update(|state, now| {
            let is_open = match role {
                Role::Publisher => state.announcer.publish_on(link),
                Role::Subscriber => state.announcer.subscribe_on(now, link),
            };
            state.links.extend(is_open.then_some(((role, link), sender)));
            is_open
        });
        if !is_open {
            return "the link is out of date".to_owned();
        }
        let Err(reason) = self.exchange((role, link), connection, queue).await;
        self.update(|state, _| {
            state.links.remove(&(role, link));
            state.announcer.closed(role, link);
        });
        reason
    }

    async fn exchange(
        &self,
        (role, link): (Role, Link),
        connection: &mut Connection,
        mut queue: mpsc::Receiver<Message>,
    ) -> Result<Infallible, String> {
        let mut ticks = tokio::time::interval(RENEW_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut heard, mut batch, mut bytes) = (Instant::now(), Vec::new(), Vec::new());
        loop {
            while let Some((message, length)) =
                Message::decode(connection.buffered()).map_err(|error| error.to_string())?
            {
                connection.consume(length);
                self.update(|state, now| state.announcer.receive(now, link, message));
            }
            tokio::select! {
                count = queue.recv_many(&mut batch, QUEUED_MAX) => {
                    if count == 0 {
                        return Err("this proxy closed the link".to_owned());
                    }
                    batch.drain(..).for_each(|message| message.encode(&mut bytes));
                    let sent = timeout(SUBSCRIPTION_PERIOD, connection.send_raw(&bytes)).await;
                    sent.map_err(|_| "the proxy does not read")?.map_err(|error| chain(&error))?;
                    bytes.clear();
                }
                read = connection.read_some() => match read.map_err(|error| chain(&error))? {
                    0 => return Err("the proxy closed the connection".to_owned()),
                    _ => heard = Instant::now(),
                },
                _ = ticks.tick() => match role {
                    _ if heard.elapsed() > SUBSCRIPTION_PERIOD => {
                        return Err("the proxy does not respond".to_owned());
                    }
                    Role::Subscriber => self.update(|state, now| state.announcer.renew(now, link)),
                    Role::Publisher => {}
                },
            }
        }
    }
}
