//! Decides who may copy a database as of a past time.
//!
//! A copy has the grants and SECURITY DEFINER functions of its time, and they are live in the
//! present. It would undo a later REVOKE or DROP, so the role must own everything in it, and
//! its functions must have no option that only a superuser may set.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::rights::Rights;
use sql_catalog::system::LARGE_OBJECT_HEADERS;
use sql_catalog_store::image;
use sql_exec::large_object::{Header, span};
use sql_statement::context::StatementContext;
use sql_statement::context::privileges::usage::check_routine_options;
use sql_statement::context::roles::authority::{denied, name_in_errors, noun};
use sql_values::error::SqlResult;

use crate::source::Source;
use crate::spans;

/// Fails with 42501 unless the current role is a superuser, or owns the template's relations,
/// functions, event triggers and large objects both in `past` and now.
pub(crate) async fn check_owner(
    cx: &mut StatementContext<'_>,
    past: &Source<'_>,
    template: &Database,
) -> SqlResult<()> {
    let Some(role) = cx.current_role.bound.clone() else { return Ok(()) };
    let check = |rights: &Rights, what: &dyn Fn() -> String| match role.owns(rights) {
        true => Ok(()),
        false => Err(denied(format!("permission denied to copy database \"{}\"", template.name))
            .detail(format!("A copy of the past needs ownership of {}.", what()))),
    };
    let check_object = |object: &Descriptor| {
        let what = || format!("{} {}", noun(object), name_in_errors(object));
        let mut routines = object.routines().iter();
        routines.try_for_each(|routine| check(&object.rights.of_routine(routine.oid), &what))?;
        let has_effect = object.is_relation() || object.event_trigger().is_some();
        if has_effect { check(&object.rights.own, &what) } else { Ok(()) }
    };
    let engine = cx.session.engine;
    let present = Source::cluster(engine, engine.env.clock.now()).await;
    let catalog = || image::database_spans(template.id, Some(&[]));
    let then = past.image(catalog()).await?.contents(template.id)?.descriptors;
    let now = present.image(catalog()).await?.contents(template.id)?.descriptors;
    let remaining = then.keys().filter_map(|id| now.get(id));
    then.values().chain(remaining).try_for_each(check_object)?;
    for routine in then.values().flat_map(Descriptor::routines) {
        check_routine_options(cx, routine).await?;
    }
    for source in [past, &present] {
        let headers = span(template.id, LARGE_OBJECT_HEADERS, None);
        let mut scan = source.scan(spans::merged(vec![headers])).await?;
        while let Some(page) = scan.next_page().await? {
            for (_, value) in page.iter() {
                check(&Header::decode(value)?.rights, &|| "all large objects".to_owned())?;
            }
        }
    }
    Ok(())
}
