//! `/v1/homes`, `/v1/geo` and `/v1/what-if`: where data belongs, and what it survives.
use super::params::{ENC, QUERY_KENC};
use super::{HandlerResult, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::geo::{GeoOut, HomeBody, HomeOut, HomesOut, WhatIfLossOut};
use crate::json::placement::constraints_in;
use crate::json::strict::not_one_of;
use crate::operation::{
    Audience, BodyKind, Content, KEYSPACE, Operation, ParamType, READ, Reply, Verb, query, schema,
};
use crate::services::pd;
use crate::services::space::Space;
use actix_web::web;
use troupe_types::pd::homes::{GeoReply, GeoRequest, GeoView, HomeGoal, Loss, Survive};
use troupe_types::{Code, Key, KeyRange};

const ERRORS: &[Code] = &[Code::PdUnavailable, Code::NotSupported];

const HOMES: Operation = Operation {
    path: "/v1/homes",
    tag: "placement",
    params: &[ENC],
    replies: &[Reply::json::<HomesOut>(200, "All homes.")],
    errors: ERRORS,
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        name: "homes",
        summary: "List homes",
        about: "A home says in which regions the keys with a prefix belong, and what they must survive.",
        curl: "curl localhost:20180/v1/homes",
        route: || web::to(homes),
        ..HOMES
    },
    Operation {
        verb: Verb::Put,
        name: "home_put",
        summary: "Set a home",
        about: "Adds a home, or changes the one with this prefix. Replicas, leaders and the records of transactions \
                move in the background, until its `state` is `in_place`. Homes cannot overlap, and one that the \
                present nodes cannot provide is refused.",
        params: &[KEYSPACE, ENC],
        body: BodyKind::SmallJson,
        takes: Content::Json(schema::<HomeBody>),
        replies: &[Reply::json::<HomeOut>(200, "The home.")],
        errors: &[
            Code::BadJson,
            Code::BadEncoding,
            Code::TooLarge,
            Code::PdUnavailable,
            Code::NotSupported,
        ],
        curl: "curl -X PUT localhost:20180/v1/homes -d '{\"prefix\":\"eu/\",\"in\":[\"eu\"],\"survive\":\"zone\"}'",
        writes: true,
        route: || web::to(set),
        ..HOMES
    },
    Operation {
        verb: Verb::Delete,
        name: "home_delete",
        summary: "Remove a home",
        about: "Its keys then follow the placement rules, and may move to any region. Returns the other homes.",
        params: &[
            query("prefix", ParamType::Text, "Prefix of the home. Required."),
            KEYSPACE,
            QUERY_KENC,
            ENC,
        ],
        errors: &[
            Code::NotFound,
            Code::BadEncoding,
            Code::TooLarge,
            Code::PdUnavailable,
            Code::NotSupported,
        ],
        curl: "curl -X DELETE 'localhost:20180/v1/homes?prefix=eu/'",
        writes: true,
        route: || web::to(remove),
        ..HOMES
    },
    Operation {
        path: "/v1/geo",
        name: "geo",
        tag: "placement",
        summary: "Show the regions",
        about: "Groups the nodes by their label `region`, with the round trips that they have measured.",
        replies: &[Reply::json::<GeoOut>(200, "The regions and their links.")],
        errors: ERRORS,
        curl: "curl localhost:20180/v1/geo",
        audience: Audience::Monitors,
        route: || web::to(geo),
        ..READ
    },
    Operation {
        path: "/v1/what-if",
        name: "what_if",
        tag: "placement",
        summary: "Show what the loss of some nodes would do",
        about: "Says what would stop and what could be lost, given the replicas as they are now. It changes nothing.",
        params: &[
            query(
                "lose",
                ParamType::Text,
                "The nodes' labels, e.g. `region=eu` or `region=eu,zone=a|b`. Required.",
            ),
            ENC,
        ],
        replies: &[Reply::json::<WhatIfLossOut>(200, "The effect on each home and rule.")],
        errors: ERRORS,
        curl: "curl 'localhost:20180/v1/what-if?lose=region=eu'",
        route: || web::to(what_if),
        ..READ
    },
];

async fn view(call: &Call, request: GeoRequest) -> Result<GeoView, Problem> {
    let GeoReply::View(view) = pd::geo(call, request).await? else { return Err(pd::other()) };
    Ok(view)
}

async fn homes_after(call: &Call, request: GeoRequest) -> HandlerResult {
    let enc = call.enc()?.or_auto();
    let homes = view(call, request).await?.homes;
    ok(&HomesOut { items: homes.into_iter().map(|it| HomeOut::new(it, enc)).collect() })
}

pub(super) async fn homes(call: Call) -> HandlerResult {
    homes_after(&call, GeoRequest::View).await
}

pub(super) async fn geo(call: Call) -> HandlerResult {
    ok(&GeoOut::from(view(&call, GeoRequest::View).await?))
}

async fn set(call: Call, body: Body) -> HandlerResult {
    let enc = call.enc()?.or_auto();
    let HomeBody { prefix, regions, survive, strict, timestamps } = call.json(body).await?;
    let prefix: Key = Space::Txn.key(&call, &prefix.key()?);
    // A forgotten field must not let the data out, or make it survive less.
    let homes = view(&call, GeoRequest::View).await?.homes;
    let before = homes.iter().find(|it| it.home.prefix == prefix).map(|it| &it.home.goal);
    let survive = match survive.as_deref() {
        None => before.map_or(Survive::Zone, |it| it.survive),
        Some("zone") => Survive::Zone,
        Some("region") => Survive::Region,
        Some(other) => return Err(not_one_of("survive", other, &["zone", "region"])),
    };
    let is_strict = strict.unwrap_or_else(|| before.is_some_and(|it| it.is_strict));
    let has_local_timestamps = match timestamps.as_deref() {
        None => before.is_some_and(|it| it.has_local_timestamps),
        Some("global") => false,
        Some("local") => true,
        Some(other) => return Err(not_one_of("timestamps", other, &["global", "local"])),
    };
    let goal = HomeGoal { regions, survive, is_strict, has_local_timestamps };
    let homes = view(&call, GeoRequest::SetHome { prefix: prefix.clone(), goal }).await?.homes;
    let home = homes.into_iter().find(|it| it.home.prefix == prefix).ok_or_else(pd::other)?;
    ok(&HomeOut::new(home, enc))
}

async fn remove(call: Call) -> HandlerResult {
    let missing = || Problem::bad_parameter("prefix", "`prefix` is required");
    let prefix = Space::Txn.key(&call, &call.query_key("prefix")?.ok_or_else(missing)?);
    // PD accepts any prefix, so that its clients can retry. That must not hide a typo.
    if !view(&call, GeoRequest::View).await?.homes.iter().any(|it| it.home.prefix == prefix) {
        return Err(Problem::new(Code::NotFound, "no home has exactly this prefix"));
    }
    homes_after(&call, GeoRequest::RemoveHome { prefix }).await
}

async fn what_if(call: Call) -> HandlerResult {
    let missing = || Problem::bad_parameter("lose", "`lose` is required, e.g. lose=region=eu");
    let (enc, text) = (call.enc()?.or_auto(), call.query.get("lose").ok_or_else(missing)?);
    let lose = constraints_in("lose", &Vec::from_iter(text.split(',').map(str::to_owned)))?;
    let mut all = Loss { rest: Some(KeyRange::default()), ..Loss::default() };
    while let Some(range) = all.rest.take() {
        let request = GeoRequest::WhatIf { lose: lose.clone(), range };
        let GeoReply::Loss(page) = pd::geo(&call, request).await? else { return Err(pd::other()) };
        (all.stores, all.rest) = (page.stores, page.rest);
        page.harm.into_iter().for_each(|(owner, harm)| *all.harm.entry(owner).or_default() += harm);
    }
    ok(&WhatIfLossOut::new(all, enc))
}
