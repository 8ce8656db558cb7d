//! Tests of messages that are gathered or deferred.
use super::*;
use std::sync::atomic::Ordering::Relaxed;

/// Its words that begin with "later" can wait.
struct Word(&'static str, Seen);

impl Message for Word {
    fn label(&self) -> (&'static str, Delivery) {
        ("Word", Delivery::Must)
    }

    fn topic(&self) -> u8 {
        self.0.starts_with("later").into()
    }

    fn discard(self) {
        self.1.note(format!("discarded {}", self.0));
    }
}

/// Gathers, or else defers what can wait.
struct Listener<const GATHERS: bool>;

impl<const GATHERS: bool> Listener<GATHERS>
where
    Self: ActorBehavior,
{
    fn hear(Word(word, seen): Word, cx: &mut Cx<'_, Self>) {
        seen.note(word);
        match word {
            "stop" => cx.stop(),
            "wait" => {
                let pause = tokio::time::sleep(Duration::from_millis(50));
                cx.spawn(pause, move |_, (), _| seen.note("waited"));
            }
            _ => {}
        }
    }
}

impl ActorBehavior for Listener<true> {
    const KIND: &'static str = "listener";
    const GATHERS: bool = true;
    type Message = Word;

    fn on(&mut self, word: Word, cx: &mut Cx<'_, Self>) {
        Self::hear(word, cx);
    }
}

impl ActorBehavior for Listener<false> {
    const KIND: &'static str = "listener";
    type Message = Word;

    fn on(&mut self, word: Word, cx: &mut Cx<'_, Self>) {
        Self::hear(word, cx);
    }

    fn flush(&mut self, cx: &mut Cx<'_, Self>) {
        cx.defer(1);
    }
}

/// Sends `words` at once, and returns what happens within a moment.
async fn say<A: ActorBehavior<Message = Word>>(
    (to, seen): &(Mailbox<A>, Seen),
    words: &[&'static str],
) -> Vec<String> {
    words.iter().for_each(|word| assert!(to.tell(Word(word, seen.clone())).is_ok()));
    tokio::time::sleep(Duration::from_millis(5)).await;
    seen.take()
}

async fn listening<A: ActorBehavior<Message = Word>>(env: &Env, actor: A) -> (Mailbox<A>, Seen) {
    let listener =
        (start_essential(env, ActorId(0), "listener".to_owned(), |_| actor), Seen::default());
    say(&listener, &[]).await;
    listener
}

#[test]
fn gathered_messages_keep_their_order_and_count_as_one() {
    run(|env| async move {
        let listener = listening(&env, Listener::<true>).await;
        assert_eq!(say(&listener, &["a", "b", "c"]).await, ["a", "b", "c"]);
        assert_eq!(say(&listener, &["d"]).await, ["d"]);
        let entry = listener.0.entry();
        assert_eq!((entry.handled.load(Relaxed), entry.depth.load(Relaxed)), (2, 0));
        assert_eq!(say(&listener, &["e", "stop", "f"]).await, ["e", "stop", "discarded f"]);
    });
}

#[test]
fn deferred_messages_come_just_before_the_next_input_and_overtake_nothing() {
    run(|env| async move {
        let listener = listening(&env, Listener::<false>).await;
        assert!(say(&listener, &["later 1", "later 2"]).await.is_empty());
        assert_eq!(listener.0.entry().depth.load(Relaxed), 0, "the actor must not seem stuck");
        assert_eq!(say(&listener, &["a", "later 3"]).await, ["later 1", "later 2", "a", "later 3"]);

        assert_eq!(say(&listener, &["wait"]).await, ["wait"]);
        assert!(say(&listener, &["later 4"]).await.is_empty());
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(listener.1.take(), ["later 4", "waited"]);

        assert_eq!(say(&listener, &["later"; 100]).await.len(), 100, "only a few may wait");
    });
}
