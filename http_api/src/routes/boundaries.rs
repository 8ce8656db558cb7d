//! `/v1/boundaries` and `/v1/keep-together`: where Regions must end, and where they must not.
use super::pages::{CURSOR, LIMIT, Page};
use super::params::{ENC, QUERY_KENC};
use super::{HandlerResult, json_offloaded, json_rows, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::bytes::BytesIn;
use crate::json::ranges::{BoundariesOut, BoundaryOut, KeepTogetherBody, RulesOut};
use crate::json::strict::not_one_of;
use crate::operation::{
    Audience, BodyKind, Content, KEYSPACE, Operation, Param, ParamType, READ, Reply, Verb, query,
    schema,
};
use crate::services::pd;
use crate::services::space::Space;
use actix_web::{HttpResponse, web};
use troupe_json::cursor::{ListingParams, flags};
use troupe_types::access::{Level, Need};
use troupe_types::key::successor;
use troupe_types::pd::{KeepTogether, PdRequest};
use troupe_types::{Code, Key, KeyRange};

const SPACE: Param = query(
    "space",
    ParamType::Choice(Space::NAMES),
    "Whether the keys are transactional or raw. Default: kv.",
);
const RULES: &[Reply] = &[Reply::json::<RulesOut>(200, "All rules.")];

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/boundaries",
        name: "boundaries",
        tag: "regions",
        summary: "List pinned boundaries",
        about: "A split by hand pins its keys, and so does the initial division of a space. Automatic \
                merges leave pinned boundaries in place.",
        params: &[
            query("space", ParamType::Choice(Space::NAMES), "Only this space."),
            LIMIT,
            CURSOR,
            ENC,
        ],
        replies: &[Reply::json::<BoundariesOut>(200, "A page.")],
        errors: &[Code::PdUnavailable, Code::BadCursor],
        curl: "curl localhost:20180/v1/boundaries",
        route: || web::to(list),
        ..READ
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/boundaries",
        name: "boundary_unpin",
        tag: "regions",
        summary: "Unpin a boundary",
        about: "Allows the Regions on either side to merge automatically. Succeeds even if the boundary is not \
                pinned; `was_pinned` shows whether it was.",
        params: &[
            query("key", ParamType::Text, "The first key after the boundary. Required."),
            SPACE,
            KEYSPACE,
            QUERY_KENC,
            ENC,
        ],
        replies: &[Reply::json::<BoundaryOut>(200, "The boundary is not pinned.")],
        errors: &[Code::PdUnavailable, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X DELETE 'localhost:20180/v1/boundaries?key=user/5'",
        writes: true,
        route: || web::to(unpin),
        ..READ
    },
    Operation {
        path: "/v1/keep-together",
        name: "keep_together",
        tag: "regions",
        summary: "List keep-together rules",
        about: "A rule defines groups of related keys that automatic splits do not separate.",
        params: &[ENC],
        replies: RULES,
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/keep-together",
        audience: Audience::KeyAdmins,
        route: || web::to(rules),
        ..READ
    },
    Operation {
        verb: Verb::Put,
        path: "/v1/keep-together",
        name: "keep_together_put",
        tag: "regions",
        summary: "Keep related keys in one Region",
        about: "With the prefix `user/` and the delimiter `/`, automatic splits never separate the keys that \
                start with `user/42/`. Replaces any rule with the same prefix. Existing boundaries stay, and \
                splits at named keys ignore the rules.",
        params: &[KEYSPACE, ENC],
        body: BodyKind::Json,
        takes: Content::Json(schema::<KeepTogetherBody>),
        replies: RULES,
        errors: &[Code::BadJson, Code::BadEncoding, Code::TooLarge, Code::PdUnavailable],
        curl: "curl -X PUT localhost:20180/v1/keep-together -d '{\"prefix\":\"user/\",\"delimiter\":\"/\"}'",
        writes: true,
        audience: Audience::KeyAdmins,
        route: || web::to(set_rule),
        ..READ
    },
    Operation {
        verb: Verb::Delete,
        path: "/v1/keep-together",
        name: "keep_together_delete",
        tag: "regions",
        summary: "Remove a keep-together rule",
        about: "Succeeds even if there is no such rule.",
        params: &[
            query("prefix", ParamType::Text, "Prefix of the rule. Required."),
            SPACE,
            KEYSPACE,
            QUERY_KENC,
            ENC,
        ],
        replies: RULES,
        errors: &[Code::PdUnavailable, Code::BadEncoding, Code::TooLarge],
        curl: "curl -X DELETE 'localhost:20180/v1/keep-together?prefix=user/'",
        writes: true,
        audience: Audience::KeyAdmins,
        route: || web::to(remove_rule),
        ..READ
    },
];

fn space(call: &Call) -> Result<Option<Space>, Problem> {
    call.query.choice("space", Space::NAMES, Space::from_name)
}

/// Returns the stored key that `space` and the required parameter `name` select.
fn stored_key(call: &Call, name: &str) -> Result<Key, Problem> {
    let missing = || Problem::bad_parameter(name, format!("`{name}` is required"));
    let key = call.query_key(name)?.ok_or_else(missing)?;
    Ok(space(call)?.unwrap_or(Space::Txn).key(call, &key))
}

async fn list(call: Call) -> HandlerResult {
    let enc = call.enc()?.or_auto();
    let range = match space(&call)? {
        Some(Space::Raw) => KeyRange::raw_space(),
        Some(Space::Txn) => KeyRange::txn_space(),
        None => KeyRange::default(),
    };
    let page = Page::requested(&call, ListingParams { range, flags: flags::BOUNDARIES })?;
    let pins = pd::pins(&call, page.range(), page.limit).await?;
    let last = pins.last().filter(|_| pins.len() == page.limit as usize);
    let rest = last.map(|last| KeyRange::new(successor(last), page.range().end));
    let next_cursor = page.next_cursor(rest);
    let show = move |pins: Vec<Key>| BoundariesOut {
        items: pins.iter().map(|key| BoundaryOut::new(key, true, enc)).collect(),
        next_cursor,
    };
    json_rows(&call, HttpResponse::Ok(), pins, show).await
}

async fn unpin(call: Call) -> HandlerResult {
    let (key, enc) = (stored_key(&call, "key")?, call.enc()?.or_auto());
    let pins = pd::pins(&call, KeyRange::new(key.clone(), successor(&key)), 1).await?;
    pd::command(&call, PdRequest::Unpin { key: key.clone() }).await?;
    ok(&BoundaryOut { was_pinned: Some(!pins.is_empty()), ..BoundaryOut::new(&key, false, enc) })
}

async fn rules(call: Call) -> HandlerResult {
    rules_after(&call, PdRequest::KeepTogetherRules).await
}

async fn set_rule(call: Call, body: Body) -> HandlerResult {
    let body = call.json::<KeepTogetherBody>(body).await?;
    let name = body.space.as_deref().unwrap_or("kv");
    let space = Space::from_name(name).ok_or_else(|| not_one_of("space", name, Space::NAMES))?;
    let prefix = body.prefix.key()?;
    let delimiter = body.delimiter.map(BytesIn::key).transpose()?.unwrap_or_default();
    if prefix.is_empty() && delimiter.is_empty() {
        let detail = "a rule needs a prefix or a delimiter, or the space could never split";
        return Err(Problem::bad_parameter("prefix", detail));
    }
    let rule = KeepTogether { prefix: space.key(&call, &prefix), delimiter };
    call.caller().check(Need::Key(Level::Admin, &rule.prefix))?;
    rules_after(&call, PdRequest::SetKeepTogether(rule)).await
}

async fn remove_rule(call: Call) -> HandlerResult {
    let prefix = stored_key(&call, "prefix")?;
    call.caller().check(Need::Key(Level::Admin, &prefix))?;
    rules_after(&call, PdRequest::RemoveKeepTogether { prefix }).await
}

async fn rules_after(call: &Call, request: PdRequest) -> HandlerResult {
    let enc = call.enc()?.or_auto();
    let (mut rules, caller) = (pd::keep_together(call, request).await?, call.caller());
    rules.retain(|rule| caller.allows(Need::Key(Level::Admin, &rule.prefix)));
    json_offloaded(call, move || RulesOut::new(rules, enc)).await
}
