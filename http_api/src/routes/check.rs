//! `/v1/regions/{id}/consistency-check`: compares the replicas of a Region.
use super::{HandlerResult, ok, path_id};
use crate::error::Problem;
use crate::gate::call::Call;
use crate::json::check::CheckOut;
use crate::operation::{Operation, ParamType, READ, Reply, Verb, path};
use actix_web::{HttpRequest, web};
use troupe_types::{Code, RegionId};

pub const OPERATIONS: &[Operation] = &[Operation {
    verb: Verb::Post,
    path: "/v1/regions/{id}/consistency-check",
    name: "region_consistency_check",
    tag: "regions",
    summary: "Check that the replicas hold the same data",
    about: "Each replica computes a checksum of its data at the same log index, while the Region keeps serving. \
            A replica that differs from a majority of the voters is quarantined. A check that outlasts the \
            request's timeout still runs to its end, and logs any difference.",
    params: &[path("id", ParamType::Number, "Id of the Region.")],
    replies: &[Reply::json::<CheckOut>(200, "The check has run. `verdict` says what it found.")],
    errors: &[
        Code::PdUnavailable,
        Code::RegionNotFound,
        Code::RegionUnavailable,
        Code::NoQuorum,
        Code::OperatorConflict,
        Code::DeadlineExceeded,
        Code::OutcomeUnknown,
    ],
    curl: "curl -X POST \"localhost:20180/v1/regions/$REGION/consistency-check\"",
    writes: true,
    route: || web::to(check),
    ..READ
}];

async fn check(request: HttpRequest, call: Call) -> HandlerResult {
    let region = RegionId(path_id(&request, "id", Code::RegionNotFound)?);
    let checked = call.service().check_region(region, &call.options()).await;
    let report = checked.map_err(|error| match Problem::from(error) {
        Problem { code: Code::OutcomeUnknown, .. } => {
            let detail = "the check gave no result and may still be running; it is safe to repeat";
            Problem::new(Code::OutcomeUnknown, detail)
        }
        problem => problem,
    })?;
    ok(&CheckOut::from(report))
}
