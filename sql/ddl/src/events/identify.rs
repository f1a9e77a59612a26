//! Names the objects of given descriptors, which the catalog may no longer have.

use std::sync::Arc;

use sql_catalog::CatalogView;
use sql_catalog::descriptor::subobject::{Class, Subobject};
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::function::EvalContext;
use sql_catalog_store::store::event_triggers::Address;
use sql_functions::address::{Object, object_at};
use sql_planner::bind::Environment;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

/// The catalog with some descriptors and schemas laid over it. It finds nothing by name.
struct Overlay<'a> {
    descriptors: &'a [Descriptor],
    schemas: &'a [(String, u32)],
    /// Lists hold only `descriptors`, so that a search does not load the whole database.
    is_closed: bool,
    base: &'a dyn CatalogView,
}

impl CatalogView for Overlay<'_> {
    fn table(&self, _: Option<&str>, _: &str) -> SqlResult<Option<Arc<TableDescriptor>>> {
        Ok(None)
    }

    fn descriptor_by_id(&self, id: TableId) -> SqlResult<Option<Descriptor>> {
        match self.descriptors.iter().find(|own| own.id == id) {
            Some(own) => Ok(Some(own.clone())),
            None => self.base.descriptor_by_id(id),
        }
    }

    fn subobject(&self, _: Class, _: u32) -> SqlResult<Option<(Descriptor, Subobject)>> {
        Ok(None)
    }

    fn descriptors(&self, schema: &str) -> SqlResult<Vec<Descriptor>> {
        match self.is_closed {
            true => {
                Ok(self.descriptors.iter().filter(|own| own.schema == schema).cloned().collect())
            }
            false => self.base.descriptors(schema),
        }
    }

    fn schemas(&self) -> Vec<(String, u32)> {
        [self.schemas, &self.base.schemas()].concat()
    }

    fn search_path(&self) -> Vec<String> {
        Vec::new()
    }

    fn database(&self) -> &str {
        self.base.database()
    }

    fn user(&self) -> &str {
        self.base.user()
    }

    fn type_named(&self, text: &str) -> SqlResult<SqlType> {
        self.base.type_named(text)
    }
}

/// Returns those of the objects that have a description.
pub(super) async fn all(
    cx: &mut CatalogEditor<'_>,
    descriptors: &[Descriptor],
    schemas: &[(String, u32)],
    addresses: &[Address],
) -> SqlResult<Vec<(Address, Object)>> {
    if !addresses.is_empty() {
        cx.open.catalog.load_schemas(&mut cx.open.txn).await?;
    }
    let interrupt = cx.session.interrupt;
    let memory = cx.memory();
    let identify = |environment: &Environment<'_>| {
        let find = |(class, oid, column): Address, is_closed| {
            let catalog = Overlay { descriptors, schemas, is_closed, base: environment.catalog };
            let ctx = EvalContext::detached(environment.functions, &catalog, interrupt, &memory);
            object_at(&ctx, class, oid, column.into())
        };
        let mut found = Vec::new();
        for address in addresses {
            interrupt.spend(1)?;
            let object = match find(*address, true)? {
                // COMMENT changes no descriptor.
                None => find(*address, false)?,
                object => object,
            };
            found.extend(object.map(|object| (*address, object)));
        }
        Ok(found)
    };
    Box::pin(cx.bind_with(&[], identify)).await
}
