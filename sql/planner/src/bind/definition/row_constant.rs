//! Writes a row constant that names objects as a constructor, such as
//! `ROW('16410'::regclass, 'x')::pair`. Dumps, restores and dependencies find OIDs only in that form.

use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::{TableId, table_of_row_type};
use sql_values::types::{Datum, SqlType, TextFormat, TypeId, UserType};

use crate::bind::{Resolver, fold};

/// Returns the bound SQL of a row or an array of rows, or `None` to leave it as written.
pub(super) fn bound(resolver: &Resolver<'_>, text: &str, ty: SqlType) -> Option<String> {
    let SqlType::Composite(_) = ty.element().unwrap_or(ty).underlying() else { return None };
    let functions = resolver.functions;
    let catalog = resolver.catalog;
    let value = fold::constant_cast(Datum::text(text), ty.base(), functions, catalog).ok()?;
    expression(&value, ty.base())
}

fn expression(value: &Datum, ty: SqlType) -> Option<String> {
    let quoted = |text: String| format!("'{}'", text.replace('\'', "''"));
    Some(match (value, ty.element().map(SqlType::base), ty) {
        (Datum::Null, ..) => "NULL".to_owned(),
        _ if !ty.holds_names() => quoted(value.to_text(ty, &TextFormat::UTC)),
        (Datum::Oid(oid), ..) => format!("'{oid}'::{}", ty.name()),
        (_, Some(element), _) if element.is_named() => {
            let oids = value.to_text(TypeId::Oid.array(), &TextFormat::UTC);
            format!("'{oids}'::{}[]", element.name())
        }
        (Datum::Array(rows), Some(element), _) => {
            let ty = format!("{}[]", type_name(element)?);
            let array = format!("({}::{ty})", constructor(value, element)?);
            let dimensions = rows.shape().unwrap_or_default();
            if dimensions.iter().all(|dimension| dimension.lower == 1) {
                return Some(array);
            }
            // Only an array's text form can give it other lower bounds.
            let bounds = dimensions.iter().map(|it| format!("[{}:{}]", it.lower, it.upper()));
            format!("(('{}=' || {array}::text)::{ty})", bounds.collect::<Vec<_>>().concat())
        }
        (Datum::Record(values), _, SqlType::Composite(composite)) => {
            let composite = composite.get();
            let fields = values.iter().zip(composite.fields.iter());
            let fields = fields.map(|(value, field)| expression(value, field.ty.base()));
            let fields = fields.collect::<Option<Vec<_>>>()?.join(", ");
            format!("(ROW({fields})::{})", type_name(ty)?)
        }
        _ => return None,
    })
}

/// Returns `ARRAY[...]`, nested once for each dimension.
fn constructor(array: &Datum, element: SqlType) -> Option<String> {
    let Datum::Array(rows) = array else { return None };
    let items: Option<Vec<String>> = match rows.is_nested() {
        true => rows.parts().iter().map(|part| constructor(part, element)).collect(),
        false => rows.iter().map(|row| expression(row, element)).collect(),
    };
    Some(format!("ARRAY[{}]", items?.join(", ")))
}

fn type_name(ty: SqlType) -> Option<String> {
    let ty = UserType::of(ty)?;
    let id = table_of_row_type(ty.oid()).map_or(ty.oid(), |(table, _)| table);
    Some(ObjectRef::to(TableId(id)).labelled(&ty.name()))
}
