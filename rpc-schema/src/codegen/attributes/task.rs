//! The options of `#[rpc(task, ..)]`.

use syn::{Expr, Ident};

use super::Setting;
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::TaskOptions;

/// The options that only a task has.
pub(crate) const TASK_OPTIONS: [&str; 4] = ["then", "attempts", "backoff", "concurrency"];

impl TaskOptions {
    /// Stores one of [`TASK_OPTIONS`]. An invalid value is reported.
    pub(super) fn set(&mut self, setting: &Setting, diagnostics: &mut Diagnostics) {
        match setting.name.to_string().as_str() {
            "then" => self.then = method_name(setting, diagnostics),
            "attempts" => self.attempts = count(setting, diagnostics),
            "backoff" => self.backoff_ms = setting.duration(diagnostics),
            _ => self.concurrency = count(setting, diagnostics),
        }
    }
}

fn method_name(setting: &Setting, diagnostics: &mut Diagnostics) -> Option<Ident> {
    match setting.path(diagnostics)? {
        Expr::Path(path) if path.path.get_ident().is_some() => path.path.get_ident().cloned(),
        _ => setting.wrong(diagnostics),
    }
}

fn count(setting: &Setting, diagnostics: &mut Diagnostics) -> Option<u32> {
    let count = setting.number(diagnostics)?;
    if count == 0 {
        let name = &setting.name;
        diagnostics.report(name, format_args!("with `{name} = 0` the task would never run: write at least 1"));
        return None;
    }
    Some(count)
}
