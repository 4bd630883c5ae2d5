//! The text format of Prometheus before OpenMetrics, which many tools expect, and which browsers show.

/// Translates a text in the format of OpenMetrics. The samples stay the same. `# HELP` and `# TYPE` get the full name
/// of the sample, such as `calls_total` for `calls`, and other comments, such as `# UNIT`, are dropped.
pub(super) fn from_openmetrics(text: &str) -> String {
    let mut classic = String::with_capacity(text.len());
    // The description comes before the type, which determines the name.
    let mut help = None;
    for line in text.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ');
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|typed| typed.split_once(' ')) {
            // The older format has no type `info`, so such a metric becomes a gauge.
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                _ => ("", kind),
            };
            if let Some((_, help)) = help.take() {
                classic += &format!("# HELP {name}{suffix} {help}\n");
            }
            classic += &format!("# TYPE {name}{suffix} {kind}\n");
        } else if !line.starts_with('#') {
            classic += line;
            classic += "\n";
        }
    }
    classic
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptions_carry_the_names_of_their_samples() {
        let text = "# HELP a How many.\n# TYPE a counter\na_total{b=\"# TYPE\"} 1\n# HELP c What.\n# TYPE c info\n\
                    c_info{v=\"1\"} 1\n# HELP d_seconds How long.\n# TYPE d_seconds gauge\n# UNIT d_seconds seconds\n\
                    d_seconds 1.5\n# EOF\n";
        let classic = "# HELP a_total How many.\n# TYPE a_total counter\na_total{b=\"# TYPE\"} 1\n# HELP c_info What.\n\
                       # TYPE c_info gauge\nc_info{v=\"1\"} 1\n# HELP d_seconds How long.\n# TYPE d_seconds gauge\n\
                       d_seconds 1.5\n";
        assert_eq!(from_openmetrics(text), classic);
    }
}
