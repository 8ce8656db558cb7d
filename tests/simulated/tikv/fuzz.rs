//! Sends random and damaged messages to every method that the descriptors list. Most are close
//! enough to valid ones to reach a Store.
use super::*;
use prost::encoding::{bytes as bytes_field, uint64};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use std::cell::Cell;
use std::collections::BTreeMap;
use troupe_actors::runtime::env::Rng;

const ROUNDS_PER_SEED: u64 = 40;

thread_local!(static PANICS: Cell<u32> = const { Cell::new(0) });

struct Generator<'a> {
    messages: &'a BTreeMap<String, DescriptorProto>,
    random: Box<dyn Rng>,
    context: Vec<u8>,
    keys: [Key; 3],
    timestamps: Vec<u64>,
}

impl Generator<'_> {
    fn below(&mut self, limit: usize) -> usize {
        self.random.next_u64() as usize % limit
    }

    fn pick<T: Clone>(&mut self, usual: &[T], extreme: &[T]) -> T {
        let all = if self.below(12) == 0 { extreme } else { usual };
        all[self.below(all.len())].clone()
    }

    fn message(&mut self, name: &str, depth: u32) -> Vec<u8> {
        let (mut fields, mut encoded) = (&self.messages[name].field[..], Vec::new());
        if fields.first().is_some_and(|it| it.oneof_index.is_some()) {
            fields = &fields[self.below(fields.len())..][..1];
        }
        let count = self.pick(&[1, 1, 2], &[0, 5]);
        for field in fields.iter().filter(|_| depth < 5) {
            for _ in 0..if field.label() == Label::Repeated { count } else { self.pick(&[1], &[0]) }
            {
                self.field(field, depth, &mut encoded);
            }
        }
        encoded
    }

    fn field(&mut self, field: &FieldDescriptorProto, depth: u32, to: &mut Vec<u8>) {
        let (tag, extremes) = (
            field.number() as u32,
            [0, 1, 1 << 31, i64::MAX as u64, 1 << 63, u64::MAX - 1, u64::MAX],
        );
        let is_timestamp = field.name().ends_with("_ts") || field.name().ends_with("version");
        let value = match (field.r#type(), field.name()) {
            (Type::Message, "context") if self.below(12) > 0 => self.context.clone(),
            (Type::Message, "header") => Vec::new(),
            (Type::Message, _) => self.message(field.type_name(), depth + 1),
            (Type::Bytes, _) => self
                .pick(
                    &self.keys.clone(),
                    &["".into(), "\0".into(), "s".into(), "x".into(), vec![255; 9].into()],
                )
                .into(),
            (Type::String, name) => {
                self.pick(&[if name == "cf" { "" } else { "name" }], &["", "é"]).into()
            }
            (Type::Bool, _) => return uint64::encode(tag, &self.pick(&[0, 0, 1], &[2]), to),
            _ if is_timestamp => {
                return uint64::encode(tag, &self.pick(&self.timestamps.clone(), &extremes), to);
            }
            _ => {
                return uint64::encode(
                    tag,
                    &self.pick(&[0, 0, 1, 1, 2, 4, 6, 3000], &extremes),
                    to,
                );
            }
        };
        bytes_field::encode(tag, &value, to);
    }

    fn request(&mut self, name: &str) -> Bytes {
        let mut bytes = frame(&self.message(name, 0)).to_vec();
        let at = self.below(bytes.len());
        match self.below(16) {
            0 => bytes.truncate(at),
            1 => bytes[at] = self.below(256) as u8,
            2 => bytes[5..].fill_with(|| self.below(256) as u8),
            _ => {}
        }
        bytes.into()
    }
}

/// `make fuzz` runs more.
#[test]
fn fuzz_the_tikv_protocol() {
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.set(PANICS.get() + 1);
        previous(panic);
    }));
    let (mut messages, mut methods) = (BTreeMap::new(), Vec::new());
    for file in FileDescriptorSet::decode(troupe_grpc_api::proto::DESCRIPTORS).unwrap().file {
        for message in &file.message_type {
            let name = format!(".{}.{}", file.package(), message.name());
            messages.extend(
                message.nested_type.iter().map(|it| (format!("{name}.{}", it.name()), it.clone())),
            );
            messages.insert(name, message.clone());
        }
        for service in &file.service {
            methods.extend(service.method.iter().map(|it| {
                (
                    format!("/{}.{}/{}", file.package(), service.name(), it.name()),
                    it.input_type().to_owned(),
                )
            }));
        }
    }
    let (messages, methods) = (&messages, &methods);
    let cases: u64 = std::env::var("PROPTEST_CASES").map_or(10_000, |it| it.parse().unwrap());
    for seed in 1..=cases.div_ceil(ROUNDS_PER_SEED * methods.len() as u64) {
        in_cluster(plan(seed), |cluster| async move {
            fuzz(&Wire::new(&cluster, TikvApi::V2), messages, methods).await
        });
    }
}

async fn fuzz(
    wire: &Wire,
    messages: &BTreeMap<String, DescriptorProto>,
    methods: &[(String, String)],
) {
    let env = wire.service(N1).env().clone();
    let mut generator = Generator {
        messages,
        random: env.rngs.rng("fuzz"),
        context: Vec::new(),
        keys: Default::default(),
        timestamps: Vec::new(),
    };
    for round in 0..ROUNDS_PER_SEED {
        generator.timestamps = vec![wire.now().await, wire.now().await];
        for _ in methods {
            let (path, input) = &methods[generator.below(methods.len())];
            let stored = if path.contains("Raw") { raw_key } else { txn_key };
            generator.keys = [1, 2, 3].map(|i| stored(0, &[b'k', round as u8 / 2, i]));
            let (node, context) = wire.route(&generator.keys[0]).await;
            generator.context = context.unwrap().encode_to_vec();
            let request = generator.request(input);
            let mut stream = env
                .timeout(12 * SECOND, wire.open(node, path, request.clone(), true))
                .await
                .expect(path);
            // A watch may never respond.
            if let Some(Err(status)) = env.timeout(millis(200), stream.next::<()>()).await {
                assert!(!status.message().contains("INTERNAL"), "{path} {request:?}: {status}");
            }
            assert_eq!(PANICS.get(), 0, "{path} {request:?}");
        }
    }
    let is_free = |node| {
        (wire.service(node).memory().bytes(), wire.service(node).memory().requests()) == (0, 0)
    };
    wire.until("all memory to be released", 30 * SECOND, || {
        wire.world.ids().into_iter().all(is_free)
    })
    .await;
}
