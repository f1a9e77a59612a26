//! Copies a session's settings to the node that runs its next transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult};
use sql_values::types::DatabaseLocale;

use super::values::{Value, Values};
use super::{Saved, Settings, fixed, stored};

/// The layers of assigned values.
const SESSION: &str = "session";
const LOCAL: &str = "local";
const BEFORE: &str = "before";
/// Follows an assigned name of a role, with that role's OID.
const ROLE_ID: &str = "role";
const CLUSTER: &str = "cluster";
const NODE: &str = "node";
const START: &str = "start";
const SOURCE: &str = "source";
const USER: &str = "user";
/// The layer of these flags, which are present if they are true.
const FLAG: &str = "flag";
const HAS_FIXED_VERSION: &str = "fixed version";
const HAS_BEFORE: &str = "before";
const HAS_SCHEMA: &str = "schema";
const LACKS_SCHEMA: &str = "no schema";
const ALLOWS_FAULTS: &str = "faults";

fn export_layer(layer: &str, values: &Values, all: &mut Vec<String>) {
    for (name, value) in values {
        all.extend([layer, name, value.text()].map(str::to_owned));
        if let Some(role) = value.role() {
            all.extend([ROLE_ID.to_owned(), String::new(), role.to_string()]);
        }
    }
}

impl Saved {
    /// Returns its entries, as [`Settings::export`] does.
    pub fn export(&self) -> Vec<String> {
        let mut all = Vec::new();
        export_layer(SESSION, &self.session, &mut all);
        export_layer(LOCAL, &self.local, &mut all);
        all
    }
}

impl Settings {
    /// Makes `lc_collate` and `lc_ctype` show a database's locale.
    pub fn in_locale(mut self, locale: &DatabaseLocale) -> Settings {
        let names = ["lc_collate", "lc_ctype"].map(str::to_owned);
        self.start.extend(names.into_iter().zip(locale.names().iter().cloned()));
        self
    }

    /// Returns the layer, the name and the value of each entry, in turn.
    pub fn export(&self) -> Vec<String> {
        // No `..` here: each new field needs a decision.
        let Settings {
            cluster,
            node,
            has_fixed_version,
            start,
            sources,
            session,
            local,
            before,
            user,
            has_schema,
            allows_faults,
            // The recipient has its own, or derives them.
            memory: _,
            has_foreign_path: _,
            present: _,
        } = self;
        let mut all = Vec::new();
        let mut add = |entry: [&str; 3]| all.extend(entry.map(str::to_owned));
        add([USER, "", user]);
        cluster.iter().for_each(|(name, value)| add([CLUSTER, name, value]));
        node.iter().for_each(|(name, value)| add([NODE, name, value]));
        start.iter().for_each(|(name, value)| add([START, name, value]));
        sources.iter().for_each(|(name, value)| add([SOURCE, name, value]));
        let flags = [
            (HAS_FIXED_VERSION, *has_fixed_version),
            (HAS_BEFORE, before.is_some()),
            (HAS_SCHEMA, *has_schema == Some(true)),
            (LACKS_SCHEMA, *has_schema == Some(false)),
            (ALLOWS_FAULTS, *allows_faults),
        ];
        flags.into_iter().filter(|(_, is_set)| *is_set).for_each(|(name, _)| add([FLAG, name, ""]));
        export_layer(SESSION, session, &mut all);
        export_layer(LOCAL, local, &mut all);
        before.iter().for_each(|values| export_layer(BEFORE, values, &mut all));
        all
    }

    /// Returns the settings of [`Saved::export`].
    pub fn import_saved(&self, exported: &[String]) -> SqlResult<Saved> {
        let (Settings { session, local, .. }, _) = self.decode(exported.to_vec())?;
        Ok(Saved { session, local })
    }

    /// Replaces all settings by those of [`Settings::export`]. After an error they are unchanged.
    pub fn import(&mut self, exported: Vec<String>) -> SqlResult<()> {
        let (mut new, has_schema) = self.decode(exported)?;
        // The temporary schema is no setting, and moves apart from them.
        new.present.temporary.clone_from(&self.present.temporary);
        new.present.shadows = self.present.shadows;
        new.derive();
        new.set_schema_of_user(has_schema);
        *self = new;
        Ok(())
    }

    /// Returns the exported entries, without what derives from them, and whether the schema `$user` exists.
    fn decode(&self, exported: Vec<String>) -> SqlResult<(Settings, Option<bool>)> {
        let unknown = || SqlError::internal("another node has sent an unknown kind of setting");
        let mut new = Settings { memory: self.memory.clone(), ..Settings::default() };
        let mut cluster = BTreeMap::new();
        let mut node = BTreeMap::new();
        let mut has_schema = None;
        let mut texts = exported.into_iter();
        let mut last = None::<Value>;
        while let (Some(layer), Some(name), Some(text)) = (texts.next(), texts.next(), texts.next())
        {
            match (layer.as_str(), name.as_str()) {
                (USER, _) => new.user = text,
                (CLUSTER, _) => drop(cluster.insert(name, text)),
                (NODE, _) => node.extend(fixed::name_of_node(&name).map(|name| (name, text))),
                (START, _) => drop(new.start.insert(name, text)),
                (SOURCE, _) => new.sources.extend(stored::source_named(&text).map(|it| (name, it))),
                (SESSION | LOCAL | BEFORE, _) => {
                    let values: &mut Values = match layer.as_str() {
                        SESSION => &mut new.session,
                        LOCAL => &mut new.local,
                        _ => new.before.get_or_insert_default(),
                    };
                    let value = Value::charged(text, self.memory.as_ref())?;
                    values.insert(name, last.insert(value).clone());
                }
                (ROLE_ID, _) => {
                    let (value, role) = last.take().zip(text.parse().ok()).ok_or_else(unknown)?;
                    value.keep_role(role);
                }
                (FLAG, HAS_FIXED_VERSION) => new.has_fixed_version = true,
                (FLAG, HAS_BEFORE) => _ = new.before.get_or_insert_default(),
                (FLAG, HAS_SCHEMA | LACKS_SCHEMA) => has_schema = Some(name == HAS_SCHEMA),
                (FLAG, ALLOWS_FAULTS) => new.allows_faults = true,
                _ => return Err(unknown()),
            }
        }
        (new.cluster, new.node) = (Arc::new(cluster), Arc::new(node));
        Ok((new, has_schema))
    }
}
