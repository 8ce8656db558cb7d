//! Sends random and damaged input to each of the gateway's decoders, in every API version. Most
//! messages are close enough to valid ones to reach a Store.
use super::*;
use kvrpcpb::ApiVersion;
use prost::encoding::{bytes as bytes_field, uint64};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use std::cell::Cell;
use std::collections::BTreeMap;
use tokio::time::timeout;
use troupe_actors::runtime::env::Rng;
use troupe_types::key::PREFIX_LEN;

const APIS: [TikvApi; 3] = [TikvApi::V2, TikvApi::V1Raw, TikvApi::V1Txn];
const MAX_CASES_PER_CLUSTER: usize = 4000;
/// The messages of a round share their timestamps, and those of two rounds their keys.
const CASES_PER_ROUND: usize = 100;
/// Chosen more often than other methods, because it carries most of them.
const BATCH: (&str, &str) = ("/tikvpb.Tikv/BatchCommands", ".tikvpb.BatchCommandsRequest");
const NUMBERS: &str = "0 1 2 9 -1 +5 4294967295 18446744073709551615 99999999999999999999";
pub(super) const HTTP_PATHS: &str = "v1/status v1/version v1/config v1/members v1/health v1/stores
    v1/store/1 v1/regions v1/regions/key v1/regions/store/1 v1/region/id/2 v1/stats/region
    v1/hotspot/regions/read v1/hotspot/regions/write v1/min-resolved-ts v1/schedulers
    v1/config/schedule v1/regions/check/empty-region v1/regions/check/miss-peer v1/regions/size
    v1/regions/sibling/2 v1/stores/check v1/stores/limit v1/labels/stores v1/hotspot/stores
    v1/operators v1/operators/records v1/gc/safepoint v1/schedulers/diagnostic/learners
    v1/replication_mode/status v1/config/rules v1/config/rules/group/default
    v1/config/rule/default/data v1/config/rule_groups v1/config/rule_group/default
    v1/config/placement-rule v1/config/placement-rule/default v1/config/region-label/rules
    v1/config/region-label/rules/ids v1/config/region-label/rule v1/config/replicate v2/keyspaces";

thread_local!(static PANICS: Cell<u32> = const { Cell::new(0) });

type Messages = BTreeMap<String, DescriptorProto>;

struct Generator<'a> {
    messages: &'a Messages,
    /// Paths, and the names of their requests.
    methods: &'a [(String, String)],
    random: Box<dyn Rng>,
    /// Whether `context` and `keys` suit raw commands.
    is_raw: bool,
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
            let all = Vec::from_iter(fields);
            let mut suitable = all.clone();
            if name.contains("BatchCommands") {
                suitable.retain(|it| it.name().starts_with("Raw") == self.is_raw);
            }
            fields = std::slice::from_ref(self.pick(&suitable, &all));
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
            // A random bucket would make the node contact a real cloud.
            (Type::Message, "storage_backend") => return,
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

    fn damage(&mut self, bytes: &[u8]) -> Vec<u8> {
        let (mut bytes, at) = (bytes.to_vec(), self.below(bytes.len().max(1)));
        match self.below(16) {
            0 => bytes.truncate(at),
            1 if at < bytes.len() => bytes[at] = self.below(256) as u8,
            // The first five bytes may be the header of a frame.
            2 => bytes.iter_mut().skip(5).for_each(|it| *it = self.below(256) as u8),
            _ => {}
        }
        bytes
    }

    /// Returns one of the words in `choices`, which may be damaged.
    fn word(&mut self, choices: &str) -> Vec<u8> {
        let word = self.pick(&Vec::from_iter(choices.split_whitespace()), &["", " ", "é"]);
        self.damage(word.as_bytes())
    }

    /// Returns a node, a path and a request, which may be damaged.
    async fn request(&mut self, wire: &Wire, case: usize) -> (NodeId, String, Bytes) {
        let (path, input) = self.pick(self.methods, &[(BATCH.0.into(), BATCH.1.into())]);
        let api = wire.config.cluster.tikv_api;
        if case.is_multiple_of(CASES_PER_ROUND) {
            self.timestamps = vec![wire.now().await, wire.now().await];
        }
        self.is_raw = match api {
            TikvApi::V2 if path == BATCH.0 => self.below(2) == 0,
            TikvApi::V2 => path.contains("Raw"),
            TikvApi::V1Raw => true,
            TikvApi::V1Txn => false,
        };
        let stored = if self.is_raw { raw_key } else { txn_key };
        self.keys = [1, 2, 3].map(|i| stored(0, &[b'k', (case / CASES_PER_ROUND / 2) as u8, i]));
        let (node, context) = wire.route(&self.keys[0]).await;
        let mut context = context.unwrap();
        if api != TikvApi::V2 {
            context.set_api_version(self.pick(&[ApiVersion::V1], &[ApiVersion::V1ttl]));
            self.keys = self.keys.clone().map(|key| key.slice(PREFIX_LEN..));
        }
        self.context = context.encode_to_vec();
        let message = self.message(&input, 0);
        (node, path, self.damage(&frame(&message)).into())
    }
}

fn descriptors() -> (Messages, Vec<(String, String)>) {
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
    (messages, methods)
}

/// Runs `test` for the given number of `cases`, or as many as `make fuzz` asks for. It gets the
/// number of the case within its cluster.
fn fuzz(cases: usize, test: impl AsyncFn(&Wire, &mut Generator<'_>, usize)) {
    static HOOK: std::sync::Once = std::sync::Once::new();
    HOOK.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICS.set(PANICS.get() + 1);
            previous(panic);
        }));
    });
    let cases = std::env::var("PROPTEST_CASES").map_or(cases, |it| it.parse().unwrap());
    let clusters = cases.div_ceil(MAX_CASES_PER_CLUSTER).next_multiple_of(APIS.len());
    let ((messages, methods), test) = (&descriptors(), &test);
    PANICS.set(0);
    for (seed, api) in (1..=clusters as u64).zip(APIS.into_iter().cycle()) {
        in_cluster(plan(seed), |cluster| async move {
            let wire = Wire::new(&cluster, api);
            permissions::create_users(&wire);
            let random = wire.service(N1).env().rngs.rng("fuzz");
            let (is_raw, context, keys, timestamps) = Default::default();
            let mut generator =
                Generator { messages, methods, random, is_raw, context, keys, timestamps };
            for case in 0..cases.div_ceil(clusters) {
                test(&wire, &mut generator, case).await;
                assert_eq!(PANICS.get(), 0, "seed {seed}, case {case}");
            }
            let is_free = |node| {
                let memory = wire.service(node).memory().clone();
                (memory.bytes(), memory.requests()) == (0, 0)
            };
            let are_free = || wire.world.ids().into_iter().all(is_free);
            wire.until("all memory to be released", 30 * SECOND, are_free).await;
        });
    }
}

/// Reads the first message of a response, and then leaves.
async fn check(what: &str, patience: Duration, response: impl Future<Output = Stream>) {
    let mut stream = timeout(patience, response).await.expect(what);
    // A watch may never respond.
    if let Ok(Err(status)) = timeout(millis(200), stream.next::<()>()).await {
        assert!(!status.message().contains("INTERNAL"), "{what}: {status}");
    }
    assert_eq!(PANICS.get(), 0, "{what}");
}

#[test]
fn fuzz_the_tikv_protocol() {
    fuzz(36_000, async |wire, generator, case| {
        let (node, path, request) = generator.request(wire, case).await;
        check(&format!("{path} {request:?}"), 12 * SECOND, wire.open(node, &path, request, true))
            .await;
    });
}

#[test]
fn fuzz_the_grpc_headers() {
    fuzz(1500, async |wire, generator, case| {
        let (node, path, body) = generator.request(wire, case).await;
        let deadline = [generator.word(NUMBERS), generator.word("H M S m u n")].concat();
        let token =
            generator.word("troupe_chief troupe_owner troupe_limited troupe_nobody troupe_");
        let authorization = [generator.word("Bearer bEARER Basic"), token].join(&b' ');
        let mut request = http::Request::post(path)
            .version(http::Version::HTTP_2)
            .header("content-type", "application/grpc");
        for (name, mut value) in [("grpc-timeout", deadline), ("authorization", authorization)] {
            // HTTP/2 rejects these before the gateway sees them.
            value.retain(|byte| !byte.is_ascii_control());
            request = request.header(name, value);
        }
        let request = request.body(http_body_util::Full::new(body)).unwrap();
        let what = format!("{request:?}");
        let output = wire.gateway(node).call(request.map(Body::new), Arc::default());
        let response = async { Stream { input: mpsc::unbounded().0, output: output.await } };
        check(&what, 2 * wire.config.limits.deadline_max, response).await;
    });
}

#[test]
fn fuzz_the_reflection_service() {
    fuzz(300, async |wire, generator, _| {
        let version = ["v1", "v1alpha"][generator.below(2)];
        let path = format!("/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo");
        let mut frames = Vec::new();
        for _ in 0..=generator.below(4) {
            let name = generator.word("pdpb.proto pdpb.PD tikvpb.Tikv.KvGet metapb.Peer");
            let (name, mut message) = (name.repeat(generator.pick(&[1], &[999])), Vec::new());
            // Fields 3 to 7 are the kinds of request.
            bytes_field::encode(generator.pick(&[3, 4, 5, 6, 7], &[1, 8]), &name, &mut message);
            frames.extend(generator.damage(&frame(&message)));
        }
        let frames = Bytes::from(frames);
        check(&format!("{path} {frames:?}"), SECOND, wire.open(N1, &path, frames, true)).await;
        // Let the service notice that the client has left.
        sleep(millis(1)).await;
    });
}

/// Escapes only what a URI cannot contain, so that bad escapes remain.
fn escape(bytes: &[u8]) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/?&=%+-_.".contains(&byte);
    bytes
        .iter()
        .map(|&it| if is_plain(it) { char::from(it).to_string() } else { format!("%{it:02x}") })
        .collect()
}

#[test]
fn fuzz_the_http_paths_of_pd() {
    const KEYS: &str = "k r s x % %f %00 + r%00%00%00k x%00%00%00k%00%00%00%fc x%ff%ff%ff
        k%00%00%00%00%00%00%00%f8 %ff%ff%ff%ff%ff%ff%ff%ff%ff%ff";
    const NAMES: &str = r#""shop" "DEFAULT" "" "a/b" "\ud800" null 1e999 [ {"name":"#;
    fuzz(4500, async |wire, generator, _| {
        let (method, mut path) = match generator.below(5) {
            0 => ("POST", generator.word("v2/keyspaces")),
            1 => ("GET", generator.word("v1/regions/key v1/stats/region")),
            2 => {
                let path = generator.word("v1/store/ v1/region/id/ v1/regions/store/");
                ("GET", [path, generator.word(NUMBERS)].concat())
            }
            _ => (generator.pick(&["GET"], &["POST", "DELETE"]), generator.word(HTTP_PATHS)),
        };
        // Any other parameter would end the request at once.
        let parameters: &[_] = match &path[..] {
            b"v1/regions/key" => &[("?key=", KEYS), ("&end_key=", KEYS), ("&limit=", NUMBERS)],
            b"v1/stats/region" => &[("?start_key=", KEYS), ("&end_key=", KEYS)],
            b"v1/regions/size" | b"v2/keyspaces" if method == "GET" => &[("?limit=", NUMBERS)],
            b"v1/labels/stores" => &[("?name=", KEYS), ("&value=", KEYS)],
            _ => &[],
        };
        for (name, values) in parameters {
            path.extend(name.bytes().chain(generator.word(values)));
        }
        let name = generator.word(NAMES).repeat(generator.pick(&[1], &[400, 5000]));
        let body = generator.damage(&[&b"{\"name\":"[..], &name[..], &b"}"[..]].concat());
        let path = escape(&generator.damage(&path));
        let (status, answer) =
            timeout(12 * SECOND, wire.pd_http(method, &path, &body)).await.expect(&path);
        assert!(status < 500, "{method} {path}: {answer}");
    });
}

/// Requests that change PD's rules. `fuzz_the_rules_of_pd` replaces some of the values after `~`.
const RULE_CHANGES: [(&str, &str, &str); 2] = [
    (
        "POST",
        "v1/config/placement-rule?partial=true",
        r#"[{"group_id": ~"table" , "group_index": ~40 , "rules": [{"id": ~"a" , "role": ~"voter" ,
            "count": ~3 , "start_key": ~"780000006b000000fc" , "end_key": ~"780000006c000000fc" ,
            "label_constraints": [{"key": ~"zone" , "op": ~"notIn" , "values": [ ~"z" ]}]}]}]"#,
    ),
    (
        "PATCH",
        "v1/config/region-label/rules",
        r#"{"sets": [{"id": ~"schema/a" , "index": ~2 }], "deletes": [ ~"schema/b" ]}"#,
    ),
];

#[test]
fn fuzz_the_rules_of_pd() {
    const VALUES: &str = r#"null 0 -1 4294967295 1e999 [] {} "" "f" "ff" "é" "a/b" "pd" "leader" "in"
        "7300000000000000f8""#;
    let accepted = RefCell::new([false; RULE_CHANGES.len()]);
    fuzz(300, async |wire, generator, case| {
        let kind = case % RULE_CHANGES.len();
        let (method, path, template) = RULE_CHANGES[kind];
        let fill = |word: &str| match word.strip_prefix('~') {
            Some(_) if generator.below(8) == 0 => generator.word(VALUES),
            value => value.unwrap_or(word).into(),
        };
        let body = Vec::from_iter(template.split_whitespace().flat_map(fill));
        let body = generator.damage(&body);
        let text = String::from_utf8_lossy(&body);
        let (status, answer) =
            timeout(12 * SECOND, wire.pd_http(method, path, &body)).await.expect(&text);
        assert!(status < 500, "{text}: {answer}");
        accepted.borrow_mut()[kind] |= status == 200;
    });
    assert_eq!(accepted.take(), [true; RULE_CHANGES.len()], "some requests must be valid");
}
