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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::definitions::fixtures::{parsed, stored};

    #[test]
    fn a_deleted_route_comes_back_with_its_origin_unless_its_name_is_taken() {
        let document = parsed(json!({"url": "https://erp"}));
        let route = stored(Kind::Route, "erp", &document);
        let (etag, changed) = (Etag::new(5), LogTime::new(6));
        let name = format!("erp@{}", route.origin);
        let deleted = route.deleted(etag, changed).expect("it is a route");
        assert_eq!(
            deleted,
            Definition { etag, changed, ..stored(Kind::DeletedRoute, &name, &document) }
        );
        assert_eq!((deleted.deleted(etag, changed), route.undeleted()), (None, None));

        let mut all = All::from([((Kind::DeletedRoute, name.clone()), deleted.into())]);
        let (etag, changed) = (Etag::new(7), LogTime::new(8));
        let undelete = |all: &All, name: &str| DeletedRoute::undelete(all, name, etag, changed);
        assert_eq!(undelete(&all, &name), Ok(Definition { etag, changed, ..route.clone() }));
        let name_only = MetaRefusal::DeletedRouteNotFound { name: "erp".to_owned() };
        assert_eq!(undelete(&all, "erp"), Err(name_only));
        all.insert((Kind::Route, "erp".to_owned()), route.into());
        assert_eq!(
            undelete(&all, &name),
            Err(MetaRefusal::RouteNameIsTaken { name: "erp".to_owned() })
        );
    }

    #[test]
    fn neither_a_client_nor_a_file_writes_a_deleted_route() {
        let Properties { written_by, file_rank, .. } = Kind::DeletedRoute.properties();
        assert!(matches!((written_by, file_rank), (WrittenBy::Hub(_), None)));
    }
}
