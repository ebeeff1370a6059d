//! A deleted route or contact, which can be undeleted until the hub expires it (decision 83).
//!
//! It has the document, the origin and the creation time of the route, and so leads to its cursors. Its name is `ROUTE@ORIGIN`,
//! and the time of its last change is that of the deletion.

use super::{All, Content, Define, Definition, Kind, Properties, Route, Spec, WrittenBy};
use crate::document::{Object, Violation};
use crate::ids::{Etag, LogTime};
use crate::meta::MetaRefusal;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedRoute(Route);

impl Define for DeletedRoute {
    const PROPERTIES: Properties = Properties {
        written_by: WrittenBy::Hub("the hub keeps a route when it is deleted"),
        file_rank: None,
        ..Route::PROPERTIES
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        Route::read(document).map(Self)
    }
}

impl DeletedRoute {
    /// The name of the route, from that of the deleted one.
    pub fn route_name(name: &str) -> &str {
        name.split_once('@').map_or(name, |(route, _)| route)
    }

    /// The route that takes the place of the deleted one with this name.
    pub fn undelete(
        all: &All,
        name: &str,
        etag: Etag,
        at: LogTime,
    ) -> Result<Definition, MetaRefusal> {
        let route = all.get(&(Kind::DeletedRoute, name.to_owned())).and_then(|it| it.undeleted());
        let route =
            route.ok_or_else(|| MetaRefusal::DeletedRouteNotFound { name: name.to_owned() })?;
        if all.contains_key(&(Kind::Route, route.name.clone())) {
            return Err(MetaRefusal::RouteNameIsTaken { name: route.name });
        }
        Ok(Definition { etag, changed: at, ..route })
    }
}

impl Definition {
    /// What the hub keeps when this definition is deleted. `None`: it is not a route.
    pub fn deleted(&self, etag: Etag, at: LogTime) -> Option<Self> {
        let spec = Spec::DeletedRoute(DeletedRoute(self.route()?.clone()));
        let content = Content { document: self.content.document.clone(), spec, ..self.content };
        let name = format!("{}@{}", self.name, self.origin);
        Some(Self { kind: Kind::DeletedRoute, name, etag, changed: at, content, ..*self })
    }

    /// The route that it was. `None`: it is not a deleted route.
    pub fn undeleted(&self) -> Option<Self> {
        let Spec::DeletedRoute(DeletedRoute(route)) = &self.content.spec else { return None };
        let content = Content {
            document: self.content.document.clone(),
            spec: Spec::Route(route.clone()),
            ..self.content
        };
        let name = DeletedRoute::route_name(&self.name).to_owned();
        Some(Self { kind: Kind::Route, name, content, ..*self })
    }
}
