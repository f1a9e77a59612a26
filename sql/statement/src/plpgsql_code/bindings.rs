//! The plans of the SQL in a program.
//!
//! - BINDINGS-1. A plan is used only under the settings, and with the variable types and the result
//!   type, for which it was bound.
//! - BINDINGS-2. An *epoch* ends with its call or a trigger's consecutive calls, and whenever a
//!   setting, the role or the schema may have changed. A plan that depends on the catalog or on
//!   privileges is checked in each epoch before it is evaluated.
//! - BINDINGS-3. Between calls, only the node's cache owns the plans. A session therefore keeps
//!   neither their memory nor their types.

use std::sync::{Arc, Weak};

use sql_catalog::function::Volatility;
use sql_catalog::system::PostgresVersion;
use sql_exec::scalar::Arithmetic;
use sql_parse::QueryKind;
use sql_parse::procedural::VariableConflict;
use sql_plan::{Expr, Plan};
use sql_planner::DisabledOptimization;
use sql_settings::settings::ParsedSettings;
use sql_values::types::{CompositeType, Handle, SqlType, TextStyle};

use super::program::Input;

/// Bounds the conversions and other generated expressions that a program remembers.
const MAX_HELPERS: usize = 64;

/// True if both are the same version of the same type.
#[inline]
pub(crate) fn is_same(one: SqlType, other: SqlType) -> bool {
    match (one, other) {
        (SqlType::Composite(one), SqlType::Composite(other)) => one.is_same_version(other),
        (
            SqlType::Array(_)
            | SqlType::Domain(_)
            | SqlType::Collated(_)
            | SqlType::Enum(_)
            | SqlType::Range(_)
            | SqlType::Multirange(_),
            _,
        ) => one == other && !one.is_other_version_of(other),
        _ => one == other,
    }
}

/// What an expression adds to the variable that is its first operand.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addition {
    Text,
    Element,
    Elements,
}

/// An expression of the form `variable || …`.
#[derive(Clone, Copy)]
pub(crate) struct Append {
    pub(crate) slot: usize,
    pub(crate) addition: Addition,
    /// The variable occurs only there. With an empty value in its place, the expression therefore
    /// gives what it adds.
    pub(crate) is_only_use: bool,
}

impl Append {
    pub(crate) fn of(expr: &Expr) -> Option<Append> {
        let ((slot, addition), mut uses) = (addition_of(expr)?, 0);
        let is_it = |part: &Expr| matches!(part, Expr::Param(at, _) if *at == slot);
        expr.look(&mut |part, _| uses += usize::from(is_it(part)));
        Some(Append { slot, addition, is_only_use: uses == 1 })
    }
}

fn addition_of(expr: &Expr) -> Option<(usize, Addition)> {
    const ARRAY_APPEND: u32 = 378;
    const ARRAY_CAT: u32 = 383;
    /// `textcat` and `textanycat`.
    const TEXT_CATS: [u32; 2] = [1_258, 2_003];
    if let Expr::Call { function, args, .. } = expr
        && let ([Expr::Param(slot, _), _], ARRAY_APPEND | ARRAY_CAT) = (&args[..], function.oid)
    {
        let is_one = function.oid == ARRAY_APPEND;
        return Some((*slot, if is_one { Addition::Element } else { Addition::Elements }));
    }
    let is_unlimited = |ty: SqlType| matches!(ty, SqlType::Text | SqlType::Varchar(None));
    let mut first = expr;
    loop {
        first = match first {
            Expr::Call { function, args, .. } if TEXT_CATS.contains(&function.oid) => {
                args.first()?
            }
            Expr::Cast { input, ty, .. } if is_unlimited(*ty) => &**input,
            Expr::Param(slot, ty) if is_unlimited(*ty) => return Some((*slot, Addition::Text)),
            _ => return None,
        };
    }
}

/// A plan, and the conditions under which it applies.
pub(crate) struct Bound {
    pub(crate) cached: Weak<Plan>,
    /// Set from its first use in a call until that call ends (BINDINGS-3).
    pub(crate) plan: Option<Arc<Plan>>,
    /// The epoch in which it was last checked.
    pub(crate) epoch: u64,
    /// The type to which it converts its value.
    pub(crate) cast: Option<SqlType>,
    /// The type of its first column.
    pub(crate) result: Option<SqlType>,
    pub(crate) inputs: Vec<Input>,
    /// The types of the inputs.
    pub(crate) types: Vec<SqlType>,
    /// Its value or type can be had without running a query.
    pub(crate) is_simple: bool,
    pub(crate) arithmetic: Option<Arithmetic>,
    /// The epoch and the version of the variables' types in which it was last found ready.
    pub(crate) seen: (u64, u64),
    /// Set if only calls of user-defined functions keep it from being simple.
    pub(crate) calls: Option<Volatility>,
    /// It depends on nothing but BINDINGS-1.
    pub(crate) is_closed: bool,
    /// `may_reuse` decides whether it is valid in a later epoch.
    pub(crate) is_reusable: bool,
    /// It writes or locks rows.
    pub(crate) needs_volatile: bool,
    /// See [`sql_exec::is_independent_insert`].
    pub(crate) is_independent_insert: bool,
    pub(crate) append: Option<Append>,
    /// If it has a literal such as `'now'`: its text, and the time that the literal stands for.
    pub(crate) clock: Option<(String, i64)>,
}

impl Bound {
    /// Checks BINDINGS-1, apart from the settings.
    #[inline]
    fn fits(&self, cast: Option<SqlType>, types: &[SqlType]) -> bool {
        let is_same_cast = match cast {
            // A value that has the type needs no conversion.
            Some(wanted) => self.cast.or(self.result).is_some_and(|own| is_same(own, wanted)),
            None => self.cast.is_none(),
        };
        is_same_cast
            && self.inputs.iter().zip(&self.types).all(|(input, ty)| is_same(*ty, types[input.of]))
    }
}

/// What is known about one piece of SQL, or about one target.
#[derive(Default)]
pub(crate) struct Site {
    pub(crate) bound: Option<Box<Bound>>,
    /// Set once it has been parsed as a query.
    pub(crate) kind: Option<QueryKind>,
    /// The row type in which its field was last found, with the field's position and type.
    field: Option<(Handle<CompositeType>, usize, SqlType)>,
}

/// The settings that binding reads.
struct Environment {
    search_path: Arc<[String]>,
    shadows: u64,
    time_zone: Arc<str>,
    style: TextStyle,
    version: PostgresVersion,
    without: Option<DisabledOptimization>,
    conflict: VariableConflict,
}

/// An expression that the interpreter generates, such as a conversion.
struct Helper {
    text: &'static str,
    types: Vec<SqlType>,
    cast: Option<SqlType>,
}

/// The plans of one program. A recursive call has its own.
#[derive(Default)]
pub(crate) struct Bindings {
    /// The program's sites, followed by those of the helpers.
    pub(crate) sites: Vec<Site>,
    helpers: Vec<Helper>,
    environment: Option<Environment>,
    pub(crate) epoch: u64,
}

impl Bindings {
    /// The estimated size of one site, with the allocation that its weak reference keeps.
    pub(crate) const SITE_BYTES: usize = size_of::<Site>() + size_of::<Bound>() + size_of::<Plan>();

    pub(crate) fn new(sites: usize) -> Self {
        Bindings { sites: (0..sites).map(|_| Site::default()).collect(), ..Bindings::default() }
    }

    /// Begins an epoch under these settings (BINDINGS-2).
    pub(crate) fn begin_epoch(&mut self, present: &ParsedSettings, conflict: VariableConflict) {
        self.epoch += 1;
        let is_same = |own: &Environment| {
            (Arc::ptr_eq(&own.search_path, &present.search_path)
                || own.search_path == present.search_path)
                && (own.shadows, own.style) == (present.shadows, present.style)
                && (own.version, own.without) == (present.version, present.without)
                && own.time_zone == present.time_zone
                && own.conflict == conflict
        };
        if self.environment.as_ref().is_some_and(is_same) {
            return;
        }
        self.sites.iter_mut().for_each(|site| site.bound = None);
        self.environment = Some(Environment {
            search_path: present.search_path.clone(),
            shadows: present.shadows,
            time_zone: present.time_zone.clone(),
            style: present.style,
            version: present.version,
            without: present.without,
            conflict,
        });
    }

    /// Gives up the plans at the end of a call (BINDINGS-3).
    pub(crate) fn release(&mut self) {
        for bound in self.sites.iter_mut().filter_map(|site| site.bound.as_mut()) {
            bound.plan = None;
        }
    }

    /// Returns a site's binding and its plan if they satisfy BINDINGS-1. The plan may be unchecked.
    #[inline]
    pub(crate) fn candidate(
        &mut self,
        site: usize,
        cast: Option<SqlType>,
        types: &[SqlType],
    ) -> Option<&mut Bound> {
        let bound = self.sites[site].bound.as_deref_mut().filter(|it| it.fits(cast, types))?;
        if bound.plan.is_none() {
            let plan = bound.cached.upgrade()?;
            plan.types.hold();
            bound.plan = Some(plan);
        }
        Some(bound)
    }

    /// Returns a site's simple expression if it can be evaluated now (BINDINGS-1, BINDINGS-2).
    #[inline]
    pub(crate) fn ready(
        &mut self,
        site: usize,
        cast: Option<SqlType>,
        types: &[SqlType],
    ) -> Option<(&Bound, &Plan)> {
        let epoch = self.epoch;
        let bound: &Bound = self.candidate(site, cast, types)?;
        let is_ready = bound.is_simple && (bound.is_closed || bound.epoch == epoch);
        Some((bound, bound.plan.as_deref().filter(|_| is_ready)?))
    }

    /// Returns a site's arithmetic if it was ready, and neither the epoch nor `typing` has changed
    /// since. The type that a site converts to depends on nothing else.
    #[inline]
    pub(crate) fn arithmetic(&self, site: usize, typing: u64) -> Option<&Arithmetic> {
        match &self.sites[site].bound {
            Some(bound) if bound.seen.0 == self.epoch && bound.seen.1 == typing => {
                bound.arithmetic.as_ref()
            }
            _ => None,
        }
    }

    /// Like [`Self::ready`], and remembers the result for [`Self::arithmetic`].
    #[inline]
    pub(crate) fn ready_at(
        &mut self,
        site: usize,
        cast: Option<SqlType>,
        (types, typing): (&[SqlType], u64),
    ) -> Option<(&Bound, &Plan)> {
        let epoch = self.epoch;
        let bound = self.candidate(site, cast, types)?;
        if !bound.is_simple || !bound.is_closed && bound.epoch != epoch {
            return None;
        }
        bound.seen = (epoch, typing);
        Some((&*bound, bound.plan.as_deref()?))
    }

    /// Returns the position and the type of the field that a site names.
    #[inline]
    pub(crate) fn field(
        &mut self,
        site: usize,
        row: Handle<CompositeType>,
        name: &str,
    ) -> Option<(usize, SqlType)> {
        let known = &mut self.sites[site].field;
        if known.is_none_or(|(known, ..)| !known.is_same_version(row)) {
            let definition = row.get();
            let at = definition.fields.iter().position(|field| *field.name == *name)?;
            *known = Some((row, at, definition.fields[at].ty));
        }
        known.map(|(_, at, ty)| (at, ty))
    }

    /// Returns the site of a generated expression over parameters of these types.
    pub(crate) fn helper(
        &mut self,
        text: &'static str,
        types: &[SqlType],
        cast: Option<SqlType>,
    ) -> usize {
        let first = self.sites.len() - self.helpers.len();
        let is_it = |it: &Helper| it.cast == cast && it.types == types && it.text == text;
        if let Some(at) = self.helpers.iter().position(is_it) {
            return first + at;
        }
        if self.helpers.len() == MAX_HELPERS {
            self.helpers.clear();
            self.sites.truncate(first);
        }
        self.helpers.push(Helper { text, types: types.to_vec(), cast });
        self.sites.push(Site::default());
        self.sites.len() - 1
    }
}
