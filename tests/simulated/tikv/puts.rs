//! Unary puts that arrive together share a write, but nothing that a client can observe.
use super::*;
use futures::FutureExt;
use futures::future::join_all;
use kvrpcpb::{RawPutRequest, RawPutResponse};
use troupe_actors::transport::tls::secrets::digest;
use troupe_types::access::{Access, Grant, Level, Limits, Role, Token, User};

const PUT: &str = "/tikvpb.Tikv/RawPut";

fn name(text: &str) -> Key {
    raw_key(0, text.as_bytes())
}

impl Wire {
    /// Sends all puts at once, each with a token. Returns which of them succeeded.
    async fn put_together(&self, puts: &[(&'static str, Key)]) -> Vec<bool> {
        let route = self.route(&puts[0].1).await;
        let put = |(token, key): &(&'static str, Key)| {
            self.token.set(*token);
            self.start_put(route.clone(), key.clone())
        };
        join_all(puts.iter().map(put)).await
    }

    /// Sends a put at once. The future returns whether it succeeded.
    fn start_put(
        &self,
        (node, context): (NodeId, Option<kvrpcpb::Context>),
        key: Key,
    ) -> impl Future<Output = bool> + use<> {
        let (input, frames) = mpsc::unbounded();
        let put = RawPutRequest { context, key, ..Default::default() };
        input.unbounded_send(frame(&put.encode_to_vec())).unwrap();
        let output = self.send(node, PUT, frames);
        async move {
            let response = Stream { input, output: output.await }.next::<RawPutResponse>().await;
            response.is_ok_and(|it| it == Default::default())
        }
    }

    /// Sends 20 puts at once, calling `prepare` before each. Returns whether they shared an entry.
    /// It holds eight commands, so they fit only if they were combined.
    async fn combines(&self, prepare: impl Fn(u32)) -> bool {
        let (route, region) = (self.route(&name("k")).await, self.shape(&name("k")).id);
        let before = self.status(route.0, region).await.last_index;
        let put = |number| {
            prepare(number);
            self.start_put(route.clone(), name(&format!("k{number}")))
        };
        assert_eq!(join_all((0..20).map(put)).await, [true; 20]);
        self.status(route.0, region).await.last_index == before.next()
    }

    /// Creates users, each with the prefix that it may write, its limits and its tokens.
    fn add_users(&self, users: &[(&str, &str, Limits, &[&str])]) {
        let mut access = Access::default();
        for (id, &(user, prefix, limits, tokens)) in (1..).zip(users) {
            let grants = vec![Grant { prefix: name(prefix), level: Level::Write }];
            access.roles.insert(user.into(), Role { grants, ..Role::default() }.into());
            access.users.insert(user.into(), User { id, roles: [user.into()].into(), limits });
            for secret in tokens {
                let token =
                    Token { user: user.into(), created_at: self.unix(N1), expires_at: None };
                access.tokens.insert(digest(secret.as_bytes()), token);
            }
        }
        self.access.advance(access.into());
    }

    pub(super) async fn has_raw(&self, key: Key) -> bool {
        self.service(N1).raw_get(key, &self.options(N1, SECOND)).await.unwrap().0.is_some()
    }
}

#[test]
fn unary_puts_share_an_entry_but_not_their_errors() {
    with_wire(async |wire| {
        assert!(wire.combines(drop).await);
        let puts = [name("k-a"), raw_key(0, &[b'k'; 8193]), name("k-b")].map(|key| ("", key));
        assert_eq!(wire.put_together(&puts).await, [true, false, true]);
        assert!(wire.has_raw(name("k19")).await && wire.has_raw(name("k-b")).await);
    });
}

#[test]
fn a_put_is_not_written_with_the_permissions_of_another() {
    with_wire(async |wire| {
        let none = Limits::default();
        wire.add_users(&[
            ("ann", "k", none, &["troupe_ann"]),
            ("bob", "k/bob", none, &["troupe_bob"]),
        ]);
        let puts =
            [("troupe_ann", name("k1")), ("troupe_bob", name("k2")), ("troupe_bob", name("k/bob"))];
        assert_eq!(wire.put_together(&puts).await, [true, false, true]);
        assert!(!wire.has_raw(name("k2")).await);
    });
}

#[test]
fn puts_share_a_write_only_if_their_timeouts_are_close() {
    with_wire(async |wire| {
        let spread = |step| move |number| wire.timeout.set(Some(5 * SECOND + step * (number % 2)));
        assert!(wire.combines(spread(millis(100))).await);
        assert!(!wire.combines(spread(SECOND)).await);
    });
}

/// Limits count requests, and the audit log names the token of each.
#[test]
fn puts_share_a_write_only_with_one_token_and_no_limits() {
    with_wire(async |wire| {
        let tokens = ["troupe_ann", "troupe_ann2"];
        let limits = Limits { requests_per_second: Some(1000), ..Limits::default() };
        wire.add_users(&[
            ("ann", "k", Limits::default(), &tokens),
            ("bob", "k", limits, &["troupe_bob"]),
        ]);
        assert!(wire.combines(|_| wire.token.set(tokens[0])).await);
        assert!(!wire.combines(|number| wire.token.set(tokens[number as usize % 2])).await);
        assert!(!wire.combines(|_| wire.token.set("troupe_bob")).await);
    });
}

#[test]
fn a_put_whose_message_is_late_holds_up_no_other() {
    with_wire(async |wire| {
        let (node, context) = wire.route(&name("late")).await;
        let put = RawPutRequest { context, key: name("late"), ..Default::default() };
        let mut start = frame(&put.encode_to_vec());
        let rest = start.split_off(8);
        let (input, frames) = mpsc::unbounded();
        input.unbounded_send(start).unwrap();
        let mut late = wire.send(node, PUT, frames).boxed_local();
        assert_eq!(wire.put_together(&[("", name("late too"))]).await, [true]);
        assert!((&mut late).now_or_never().is_none());

        input.unbounded_send(rest).unwrap();
        let response = Stream { input, output: late.await }.next::<RawPutResponse>().await;
        assert_eq!(response.unwrap(), Default::default());
        assert!(wire.has_raw(name("late")).await);
    });
}
