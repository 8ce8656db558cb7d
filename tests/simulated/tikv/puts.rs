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
        let (node, context) = self.route(&puts[0].1).await;
        let put = async |(token, key): &(&'static str, Key)| {
            self.token.set(*token);
            let put =
                RawPutRequest { context: context.clone(), key: key.clone(), ..Default::default() };
            self.call::<RawPutResponse>(node, PUT, &put)
                .await
                .is_ok_and(|it| it == Default::default())
        };
        join_all(puts.iter().map(put)).await
    }

    async fn has_raw(&self, key: Key) -> bool {
        self.service(N1).raw_get(key, &self.options(N1, SECOND)).await.unwrap().0.is_some()
    }
}

#[test]
fn unary_puts_share_an_entry_but_not_their_errors() {
    with_wire(async |wire| {
        // An entry holds at most eight commands.
        let puts = Vec::from_iter((0..20).map(|i| ("", name(&format!("k{i}")))));
        let (node, region) = (wire.route(&puts[0].1).await.0, wire.shape(&puts[0].1).id);
        let before = wire.status(node, region).await.last_index;
        assert_eq!(wire.put_together(&puts).await, [true; 20]);
        assert_eq!(wire.status(node, region).await.last_index, before.next());

        let puts = [name("k-a"), raw_key(0, &[b'k'; 8193]), name("k-b")].map(|key| ("", key));
        assert_eq!(wire.put_together(&puts).await, [true, false, true]);
        assert!(wire.has_raw(name("k19")).await && wire.has_raw(name("k-b")).await);
    });
}

#[test]
fn a_put_is_not_written_with_the_permissions_of_another() {
    with_wire(async |wire| {
        let mut access = Access::default();
        for (id, user, prefix) in [(1, "ann", "k"), (2, "bob", "k/bob")] {
            let grants = vec![Grant { prefix: name(prefix), level: Level::Write }];
            access.roles.insert(user.into(), Role { grants, ..Role::default() }.into());
            access.users.insert(
                user.into(),
                User { id, roles: [user.into()].into(), limits: Limits::default() },
            );
            let token = Token { user: user.into(), created_at: wire.unix(N1), expires_at: None };
            access.tokens.insert(digest(format!("troupe_{user}").as_bytes()), token);
        }
        wire.access.advance(access.into());
        let puts =
            [("troupe_ann", name("k1")), ("troupe_bob", name("k2")), ("troupe_bob", name("k/bob"))];
        assert_eq!(wire.put_together(&puts).await, [true, false, true]);
        assert!(!wire.has_raw(name("k2")).await);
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
