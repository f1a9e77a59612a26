//! Finds the definitions that a change of a type's fields would break.

use sql_catalog::descriptor::{Descriptor, TableId};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult};

use crate::catalog::Catalog;
use crate::definition;

/// How many definitions of each descriptor failed to bind before a change.
pub(crate) struct Broken(Vec<(TableId, usize)>);

impl Broken {
    pub(crate) async fn among(cx: &mut CatalogEditor<'_>, users: &[Descriptor]) -> SqlResult<Self> {
        let mut counts = Vec::new();
        for user in users.iter().filter(|user| !user.definitions().is_empty()) {
            counts.push((user.id, Self::count(cx, user).await?));
        }
        Ok(Broken(counts))
    }

    async fn count(cx: &mut CatalogEditor<'_>, user: &Descriptor) -> SqlResult<usize> {
        let bound = definition::bound_among(cx, std::slice::from_ref(user), &|_| true).await?;
        Ok(user.definitions().len() - bound.len())
    }

    /// Fails with 0A000 if the change has broken another one, such as a constructor of the type.
    pub(crate) async fn check_no_more(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<()> {
        for (id, before) in &self.0 {
            let Some(user) = Catalog::of(cx).descriptor_by_id(*id).await? else { continue };
            if Self::count(cx, &user).await? > *before {
                let name = user.name.split('\0').next().unwrap_or_default();
                let what = format!("changing the fields that a definition of \"{name}\" relies on");
                let hint = "Drop that view, function, default or constraint first.";
                return Err(SqlError::unsupported(what).hint(hint));
            }
        }
        Ok(())
    }
}
