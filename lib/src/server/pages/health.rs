//! `/livez`, `/readyz` and `/healthz`: named checks, in the format of the Kubernetes API server.

use std::fmt::Write as _;

use axum::body::Body;
use http::{HeaderValue, Response, StatusCode, header};

/// What a health check says about the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// Whether the process works. If it does not, a restart may help. `/livez` and its alias `/healthz` run these
    /// checks.
    Live,
    /// Whether the process should receive traffic at the moment. `/readyz` runs these checks and those of
    /// [`Probe::Live`].
    Ready,
}

/// Returns `Ok`, or the reason why the check fails. It runs on a task of the server, so it must not block.
type Run = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The health checks of a server, in the order in which they were added.
#[derive(Default)]
pub(in crate::server) struct HealthChecks(Vec<HealthCheck>);

struct HealthCheck {
    probe: Probe,
    name: String,
    run: Run,
}

impl HealthChecks {
    /// The paths at which [`HealthChecks::respond`] answers.
    pub(in crate::server) const PATHS: [&str; 3] = ["livez", "healthz", "readyz"];

    pub(in crate::server) fn add(&mut self, probe: Probe, name: String, run: Run) {
        self.0.push(HealthCheck { probe, name, run });
    }

    /// Whether `/readyz` would pass.
    #[cfg(feature = "grpc")]
    pub(in crate::server) fn is_ready(&self) -> bool {
        self.0.iter().all(|check| (check.run)().is_ok())
    }

    /// The response to `GET /{path}`, or `None` if that is not the path of a probe.
    pub(in crate::server) fn respond(&self, path: &str, query: Option<&str>) -> Option<Response<Body>> {
        let checks = self.at(path)?;
        let mut lines = String::new();
        let mut is_healthy = true;
        for HealthCheck { name, run, .. } in checks {
            let result = run();
            is_healthy &= result.is_ok();
            // Writing to a string cannot fail.
            let _ = match result {
                Ok(()) => writeln!(lines, "[+]{name} ok"),
                Err(reason) => writeln!(lines, "[-]{name} failed: {reason}"),
            };
        }
        let is_verbose = query.is_some_and(|query| {
            query.split('&').any(|pair| pair.split_once('=').map_or(pair, |(key, _)| key) == "verbose")
        });
        let (status, body) = match (is_healthy, is_verbose) {
            (true, false) => (StatusCode::OK, "ok\n".to_owned()),
            (true, true) => (StatusCode::OK, format!("{lines}{path} check passed\n")),
            (false, _) => (StatusCode::SERVICE_UNAVAILABLE, format!("{lines}{path} check failed\n")),
        };
        Some(plain_text(status, body))
    }

    /// The same for a stranger, who learns only whether all checks pass.
    pub(in crate::server) fn respond_briefly(&self, path: &str) -> Option<Response<Body>> {
        if self.at(path)?.all(|check| (check.run)().is_ok()) {
            return Some(plain_text(StatusCode::OK, "ok\n".to_owned()));
        }
        Some(plain_text(StatusCode::SERVICE_UNAVAILABLE, format!("{path} check failed\n")))
    }

    /// The checks of the probe at a path.
    fn at(&self, path: &str) -> Option<impl Iterator<Item = &HealthCheck> + use<'_>> {
        let probe = match path {
            "livez" | "healthz" => Probe::Live,
            "readyz" => Probe::Ready,
            _ => return None,
        };
        // Readiness includes liveness.
        Some(self.0.iter().filter(move |check| check.probe == Probe::Live || probe == Probe::Ready))
    }
}

fn plain_text(status: StatusCode, body: String) -> Response<Body> {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    async fn get(checks: &HealthChecks, path: &str, query: Option<&str>) -> (u16, String) {
        let response = checks.respond(path, query).unwrap();
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn a_failed_check_is_named_and_only_liveness_counts_for_livez() {
        let mut checks = HealthChecks::default();
        checks.add(Probe::Ready, "leader".into(), Box::new(|| Err("no leader known".into())));
        checks.add(Probe::Live, "disk".into(), Box::new(|| Ok(())));
        for query in [None, Some("verbose"), Some("verbose=0&x")] {
            let body = "[-]leader failed: no leader known\n[+]disk ok\nreadyz check failed\n".to_owned();
            assert_eq!(get(&checks, "readyz", query).await, (503, body));
        }
        for path in ["livez", "healthz"] {
            assert_eq!(get(&checks, path, Some("quiet")).await, (200, "ok\n".to_owned()));
            let body = format!("[+]disk ok\n{path} check passed\n");
            assert_eq!(get(&checks, path, Some("a=b&verbose")).await, (200, body));
        }
        assert!(checks.respond("livez/", None).is_none() && checks.respond("status", None).is_none());
    }

    #[tokio::test]
    async fn readiness_includes_liveness() {
        let mut checks = HealthChecks::default();
        assert_eq!(get(&checks, "readyz", None).await, (200, "ok\n".to_owned()));
        checks.add(Probe::Live, "disk".into(), Box::new(|| Err("a write hangs".into())));
        assert_eq!(get(&checks, "livez", None).await.0, 503);
        assert_eq!(get(&checks, "readyz", None).await.0, 503);
    }
}
