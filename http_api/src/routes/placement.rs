//! `/v1/placement`: placement rules, what they would move, and scattering.
use super::pages::{CURSOR, Page};
use super::params::ENC;
use super::{HandlerResult, json, json_offloaded, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::placement::{
    MisfitOut, PlacementBody, PlacementOut, PlacementRemoved, PlacementsOut, ScatterBody,
    WhatIfBody, WhatIfOut, constraints_in,
};
use crate::json::ranges::RangeOut;
use crate::json::strict::not_one_of;
use crate::operation::{
    BodyKind, Content, KEYSPACE, Operation, Param, ParamType, READ, Reply, Verb, path, schema,
};
use crate::services::pd;
use crate::services::range::{Bounds, BoundsIn};
use crate::services::space::Space;
use actix_web::http::StatusCode;
use actix_web::{HttpRequest, web};
use troupe_json::cursor::{ListingParams, flags};
use troupe_types::pd::rules::{MAX_PLACEMENT_RULE_BYTES, PlacementRule, ReplicaSet, RuleName};
use troupe_types::pd::schedule::{RuleCheck, ScheduleReply, ScheduleRequest};
use troupe_types::{Code, KeyRange, codec};

/// A check asks PD for at most this many pages in search of a Region that breaks its rule.
const MAX_PD_PAGES: usize = 10;

const NAME_PART: ParamType = ParamType::Like("^[A-Za-z0-9_-]{1,64}$");
const GROUP: Param =
    path("group", NAME_PART, "Keeps the rules of different owners apart. `default` is reserved.");
const ID: Param = path("id", NAME_PART, "Name of the rule within its group.");
const BODY_ERRORS: &[Code] = &[
    Code::BadJson,
    Code::BadEncoding,
    Code::BadRange,
    Code::TooLarge,
    Code::BadCursor,
    Code::PdUnavailable,
];

const RULE: Operation = Operation {
    path: "/v1/placement/rules/{group}/{id}",
    tag: "placement",
    params: &[GROUP, ID, ENC],
    replies: &[Reply::json::<PlacementOut>(200, "The rule.")],
    errors: &[Code::PdUnavailable, Code::NotFound],
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/placement/rules",
        name: "placement_rules",
        tag: "placement",
        summary: "List placement rules",
        about: "A rule says how many replicas a range of keys has, and where they and its leaders belong. The \
                two default rules follow the settings `cluster.replicas` and `cluster.pd-replicas`.",
        params: &[ENC],
        replies: &[Reply::json::<PlacementsOut>(200, "All rules.")],
        errors: &[Code::PdUnavailable],
        curl: "curl localhost:20180/v1/placement/rules",
        route: || web::to(list),
        ..READ
    },
    Operation {
        name: "placement_rule",
        summary: "Get a placement rule",
        about: "Returns the rule as it is stored.",
        curl: "curl localhost:20180/v1/placement/rules/default/data",
        route: || web::to(show),
        ..RULE
    },
    Operation {
        verb: Verb::Put,
        name: "placement_rule_put",
        summary: "Set a placement rule",
        about: "Adds or replaces the rule. Regions split where it begins and ends, and their replicas move in \
                the background. `/v1/placement/check` shows beforehand what would move.",
        body: BodyKind::SmallJson,
        takes: Content::Json(schema::<PlacementBody>),
        errors: BODY_ERRORS,
        curl: "curl -X PUT localhost:20180/v1/placement/rules/shop/eu \
               -d '{\"prefix\":\"eu/\",\"replicas\":[{\"count\":3}],\"leaders\":[\"region=eu\"]}'",
        writes: true,
        route: || web::to(set),
        ..RULE
    },
    Operation {
        verb: Verb::Delete,
        name: "placement_rule_delete",
        summary: "Remove a placement rule",
        about: "Its range then follows the next rule that covers it.",
        params: &[GROUP, ID],
        replies: &[Reply::json::<PlacementRemoved>(200, "The rule was removed.")],
        errors: &[Code::NotFound, Code::PdUnavailable],
        curl: "curl -X DELETE localhost:20180/v1/placement/rules/shop/eu",
        writes: true,
        route: || web::to(remove),
        ..RULE
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/placement/check",
        name: "placement_check",
        tag: "placement",
        summary: "Show what rules would move",
        about: "Lists the Regions that break their rule, with the changes that the checkers would make. It \
                changes nothing. With `set` or `remove`, it assumes that change to the rules.",
        params: &[CURSOR],
        body: BodyKind::SmallJson,
        takes: Content::Json(schema::<WhatIfBody>),
        replies: &[Reply::json::<WhatIfOut>(200, "A page.")],
        errors: BODY_ERRORS,
        curl: "curl localhost:20180/v1/placement/check \
               -d '{\"set\":{\"name\":\"shop/eu\",\"rule\":{\"prefix\":\"eu/\",\"replicas\":[{\"count\":1}]}}}'",
        route: || web::to(check),
        ..READ
    },
    Operation {
        verb: Verb::Post,
        path: "/v1/placement/scatter",
        name: "placement_scatter",
        tag: "placement",
        summary: "Scatter a range",
        about: "Spreads the replicas and leaders of the range's Regions evenly over the Stores, e.g. before a \
                bulk load. The scheduler `scatter-range` shows the progress.",
        params: &[KEYSPACE, ENC],
        body: BodyKind::Json,
        takes: Content::Json(schema::<ScatterBody>),
        replies: &[Reply::json::<RangeOut>(202, "The range is being scattered.")],
        errors: BODY_ERRORS,
        curl: "curl localhost:20180/v1/placement/scatter -d '{\"prefix\":\"order/\"}'",
        writes: true,
        route: || web::to(scatter),
        ..READ
    },
];

fn parse_name(text: &str) -> Result<RuleName, Problem> {
    text.parse().map_err(|why: String| Problem::bad_parameter("name", why))
}

fn name_in_path(request: &HttpRequest) -> Result<RuleName, Problem> {
    let [group, id] =
        ["group", "id"].map(|part| request.match_info().get(part).unwrap_or_default());
    parse_name(&format!("{group}/{id}"))
}

fn rule_range(call: &Call, space: Option<&str>, bounds: &Bounds) -> Result<KeyRange, Problem> {
    let has_keys = [&bounds.prefix, &bounds.start, &bounds.end]
        .into_iter()
        .flatten()
        .any(|key| !key.is_empty());
    match space.unwrap_or("kv") {
        "system" | "all" if has_keys => {
            Err(Problem::new(Code::BadRange, "only `kv` and `raw` take keys"))
        }
        "system" => Ok(KeyRange::system()),
        "all" => Ok(KeyRange::default()),
        "raw" if has_keys => bounds.stored(call, Space::Raw),
        "raw" => Ok(KeyRange::raw_space()),
        "kv" if has_keys => bounds.stored(call, Space::Txn),
        // Transactions need the database's own rows, which follow the last key.
        "kv" => Ok(KeyRange::txn_space()),
        other => Err(not_one_of("space", other, &["kv", "raw", "system", "all"])),
    }
}

fn rule_in(call: &Call, name: RuleName, body: PlacementBody) -> Result<PlacementRule, Problem> {
    let PlacementBody { space, prefix, start, end, priority, replicas, isolation, leaders } = body;
    let bounds = Bounds::from_body(BoundsIn { prefix, start, end })?;
    let rule = PlacementRule {
        name,
        range: rule_range(call, space.as_deref(), &bounds)?,
        priority,
        replicas: replicas.iter().map(ReplicaSet::try_from).collect::<Result<_, _>>()?,
        isolation,
        leaders: constraints_in("leaders", &leaders)?,
    };
    // PD checks this too, but large requests should not travel on its connection.
    match codec::encoded_bytes(&rule) {
        bytes if bytes > MAX_PLACEMENT_RULE_BYTES => {
            Err(Problem::too_large("rule_bytes", MAX_PLACEMENT_RULE_BYTES as u64, bytes as u64))
        }
        _ => Ok(rule),
    }
}

async fn rules(call: &Call) -> Result<Vec<PlacementRule>, Problem> {
    let ScheduleReply::Rules(rules) = pd::schedule(call, ScheduleRequest::Rules).await? else {
        return Err(pd::other());
    };
    Ok(rules)
}

pub(super) async fn list(call: Call) -> HandlerResult {
    let (enc, rules) = (call.enc()?.or_auto(), rules(&call).await?);
    let show = move || PlacementsOut {
        items: rules.iter().map(|it| PlacementOut::new(it, enc)).collect(),
    };
    json_offloaded(&call, show).await
}

async fn find(call: &Call, name: &RuleName) -> Result<PlacementRule, Problem> {
    let found = rules(call).await?.into_iter().find(|rule| rule.name == *name);
    found.ok_or_else(|| Problem::new(Code::NotFound, format!("there is no rule {name}")))
}

async fn show(request: HttpRequest, call: Call) -> HandlerResult {
    let (name, enc) = (name_in_path(&request)?, call.enc()?.or_auto());
    ok(&PlacementOut::new(&find(&call, &name).await?, enc))
}

async fn set(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let (name, enc) = (name_in_path(&request)?, call.enc()?.or_auto());
    let rule = rule_in(&call, name, call.json(body).await?)?;
    let shown = PlacementOut::new(&rule, enc);
    pd::schedule(&call, ScheduleRequest::SetRule(rule)).await?;
    ok(&shown)
}

async fn remove(request: HttpRequest, call: Call) -> HandlerResult {
    let name = name_in_path(&request)?;
    // PD accepts any name, so that its clients can retry. That must not hide a typo.
    find(&call, &name).await?;
    let shown = PlacementRemoved { name: name.to_string(), removed: true };
    pd::schedule(&call, ScheduleRequest::RemoveRule(name)).await?;
    ok(&shown)
}

async fn check(call: Call, body: Body) -> HandlerResult {
    let WhatIfBody { set, remove } = call.json(body).await?;
    let set = set.map(|it| rule_in(&call, parse_name(&it.name)?, it.rule)).transpose()?;
    let remove = remove.as_deref().map(parse_name).transpose()?;
    let page = Page::requested(
        &call,
        ListingParams { range: KeyRange::default(), flags: flags::PLACEMENT },
    )?;
    let mut found = RuleCheck { rest: Some(page.range()), ..RuleCheck::default() };
    for _ in 0..MAX_PD_PAGES {
        let Some(range) = found.rest.clone().filter(|_| found.misfits.is_empty()) else { break };
        let request =
            ScheduleRequest::CheckRules { range, set: set.clone(), remove: remove.clone() };
        let ScheduleReply::RuleCheck(next) = pd::schedule(&call, request).await? else {
            return Err(pd::other());
        };
        found = RuleCheck { examined: found.examined + next.examined, ..next };
    }
    let items = found.misfits.into_iter().map(MisfitOut::from).collect();
    ok(&WhatIfOut { examined: found.examined, items, next_cursor: page.next_cursor(found.rest) })
}

async fn scatter(call: Call, body: Body) -> HandlerResult {
    let ScatterBody { space, prefix, start, end } = call.json(body).await?;
    let name = space.as_deref().unwrap_or("kv");
    let space = Space::from_name(name).ok_or_else(|| not_one_of("space", name, Space::NAMES))?;
    let range = Bounds::from_body(BoundsIn { prefix, start, end })?.stored(&call, space)?;
    let shown = RangeOut::new(&range, call.enc()?.or_auto());
    pd::schedule(&call, ScheduleRequest::Scatter(range)).await?;
    json(StatusCode::ACCEPTED, &shown)
}
