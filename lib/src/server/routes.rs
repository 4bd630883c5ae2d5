//! The paths of a server in gRPC: those of its services with the option `grpc`, and those of health and reflection.
//!
//! Health and reflection are annotated traits like any other service.

mod health;
mod reflection;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use traitwire_schema::ServiceDescriptor;
use traitwire_schema::grpc::Package;

use self::health::{HEALTH_SERVICE, HealthServer, Readiness};
use self::reflection::{
    Files, REFLECTION_ALPHA_SERVICE, REFLECTION_SERVICE, ReflectionAlphaServer, ReflectionServer, Reflector,
};
use super::pages::health::HealthChecks;
use crate::grpc::method::{self, GrpcMethod};
use crate::handler::Handler;
use crate::mount::Services;

/// What the paths of health and reflection begin with.
const STANDARD_PREFIX: &str = "/grpc.";

/// The methods of a server by their paths in gRPC.
pub(super) struct Routes {
    packages: Vec<Package>,
    own: HashMap<String, Route>,
    health: Arc<HealthChecks>,
    /// The routes of health and reflection. They are derived when the first of them is called.
    standard: OnceLock<HashMap<String, Route>>,
}

#[derive(Clone)]
pub(super) struct Route {
    pub(super) method: Arc<GrpcMethod>,
    /// Set for health and reflection. Like `/readyz` and `/_schema`, they pass no layer.
    pub(super) handler: Option<Arc<Handler>>,
}

impl Routes {
    /// # Panics
    /// If a service has invalid Protobuf field numbers, or if the file that records them lacks a field. The message
    /// names a remedy.
    pub(super) fn new(services: &[&'static ServiceDescriptor], health: &Arc<HealthChecks>) -> Self {
        let packages = method::packages(services).unwrap_or_else(|error| panic!("this server cannot start: {error}"));
        Self { own: by_path(&packages, None), packages, health: Arc::clone(health), standard: OnceLock::new() }
    }

    /// The route at a path. The server's own services take precedence over health and reflection.
    pub(super) fn find(&self, path: &str) -> Option<&Route> {
        if let Some(route) = self.own.get(path) {
            return Some(route);
        }
        if !path.starts_with(STANDARD_PREFIX) {
            return None;
        }
        self.standard.get_or_init(|| self.derive_standard()).get(path)
    }

    /// The paths of the server's own services.
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> + Clone {
        self.own.keys().map(String::as_str)
    }

    /// Those paths, and the ones of health and reflection.
    pub(super) fn all_paths(&self) -> impl Iterator<Item = &str> {
        let standard = self.standard.get_or_init(|| self.derive_standard());
        self.paths().chain(standard.keys().map(String::as_str))
    }

    /// Builds the routes of health and reflection, except for packages that the server has itself.
    fn derive_standard(&self) -> HashMap<String, Route> {
        let services = [&HEALTH_SERVICE, &REFLECTION_SERVICE, &REFLECTION_ALPHA_SERVICE];
        let mut standard = Package::all(&services).expect("all their numbers are explicit and valid");
        standard.retain(|package| self.packages.iter().all(|own| own.name != package.name));
        // These are the Protobuf descriptors that reflection serves.
        let files = Arc::new(Files::new(self.packages.iter().chain(&standard)));
        let readiness = Readiness { checks: Arc::clone(&self.health), services: files.services() };
        let server = Services::new()
            .mount(HealthServer::new(readiness))
            .mount(ReflectionServer::new(Reflector(Arc::clone(&files))))
            .mount(ReflectionAlphaServer::new(Reflector(files)));
        let handler = Arc::new(Handler::new(Arc::new(server), Vec::new()));
        by_path(&standard, Some(&handler))
    }
}

/// The routes of all methods in `packages`, each under all of its paths. Health and reflection have a `handler` of
/// their own; with `None`, calls go to the server's handler, through its layers.
fn by_path(packages: &[Package], handler: Option<&Arc<Handler>>) -> HashMap<String, Route> {
    let mut routes = HashMap::new();
    for method in GrpcMethod::all(packages) {
        let route = Route { method: Arc::clone(&method), handler: handler.cloned() };
        routes.extend(method.paths().map(|path| (path, route.clone())));
    }
    routes
}
