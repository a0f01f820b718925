//! The data of each page. It is private to the embedded scripts, and changes with them.

use http_server::{Request, Response, Status};
use parking_lot::Mutex;
use serde_json::json;

use crate::board::Board;
use crate::gzip;
use crate::history::WHOLE_CLUSTER;

const RECENT_EVENTS: usize = 8;
const DETAIL_EVENTS: usize = 30;
const EVENTS_MAX: usize = 500;

/// Pages are built one at a time, so that many browsers do not multiply the memory for it.
static BUILDING: Mutex<()> = Mutex::new(());

/// With `after=REVISION`, waits for the next picture.
pub fn answer(request: &Request, board: &Board) -> Response {
    let (revision, picture) = board.next(request.query("after").and_then(|text| text.parse().ok()));
    let _building = BUILDING.lock();
    let id = request.query("id").unwrap_or_default();
    let mut page = match request.path() {
        "/api/overview" => json!({
            "rows": picture.rows(None),
            "problems": picture.problems(None),
            "events": picture.events(None, RECENT_EVENTS),
            "history": board.history(WHOLE_CLUSTER),
        }),
        "/api/detail" => json!({
            "detail": picture.detail(&id),
            "rows": picture.rows(Some(&id)),
            "problems": picture.problems(Some(&id)),
            "events": picture.events(Some(&id), DETAIL_EVENTS),
            "history": board.history(&id),
        }),
        "/api/events" => json!({ "events": picture.events(None, EVENTS_MAX) }),
        "/api/lint" => json!({ "lint": picture.lint() }),
        "/api/links" => json!({ "links": picture.links() }),
        "/api/loss" => json!({ "verdicts": picture.loss_verdicts(), "loss": picture.loss(&id) }),
        _ => return Response::error(Status::NotFound, "no such page"),
    };
    page["revision"] = revision.into();
    page["summary"] = picture.summary();
    if request.header("Accept-Encoding").is_some_and(|accepted| accepted.contains("gzip")) {
        let body = gzip::compress(page.to_string().as_bytes());
        return Response::from_bytes(Status::Ok, "application/json", body.into())
            .with_header("Content-Encoding", "gzip");
    }
    Response::new(Status::Ok, "application/json", page.to_string())
}
