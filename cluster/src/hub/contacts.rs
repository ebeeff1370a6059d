//! Contacts: methods of the [`Cluster`] handle that check one before it is stored, and that send it a test.

use drover_core::alarm::notices::Notice;
use drover_core::definitions::{Content, Kind, Route, Spec};
use drover_core::document::Object;

use crate::consumers::SinkError;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::sessions::trays::Messenger;

impl Cluster {
    /// Sends a test message from this node, once, even if the contact is paused. The inner error is that of the delivery.
    pub async fn test_contact(&self, name: &str) -> Result<Result<(), SinkError>, Error> {
        let definition = self.definition(Kind::Route, name)?;
        let route = definition.route().filter(|route| route.contact.is_some());
        let route = route.ok_or_else(|| Error::Invalid {
            field: "name".to_owned(),
            problem: format!("the route {name} is not a contact"),
        })?;
        let (messenger, now) = (self.messenger(route)?, self.now());
        Ok(messenger.send(&[Notice::example(now)], now).await)
    }

    /// Refuses a contact whose addresses, certificates or template cannot work. Other routes pass.
    pub(super) fn check_contact(&self, route: &Object) -> Result<(), Error> {
        if let Ok(content) = Content::read(Kind::Route, route.clone())
            && let Spec::Route(route) = content.spec()
            && route.contact.is_some()
            && self.shared.trays.make.get().is_some()
        {
            self.messenger(route)?;
        }
        Ok(())
    }

    fn messenger(&self, route: &Route) -> Result<Box<dyn Messenger>, Error> {
        let invalid = |problem| Error::Invalid { field: "contact".to_owned(), problem };
        self.shared.trays.messenger(route).map_err(invalid)
    }
}
