//! Looks up the headers that every call is asked for, and that few calls have.

use http::{HeaderMap, HeaderName, HeaderValue};

/// As [`HeaderMap::get`], for a name that is not one of HTTP's own. A request has few headers, and comparing their
/// names costs less than hashing this one.
#[inline]
pub fn find_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    if headers.keys().any(|own| own == name) { headers.get(name) } else { None }
}

/// As [`HeaderMap::get_all`], and cheaper for the same reason.
#[cfg(feature = "server")]
#[inline]
pub(crate) fn header_values<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a HeaderValue> {
    headers.keys().any(|own| own == name).then(|| headers.get_all(name)).into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_value_is_found() {
        let [one, other] = ["x-one", "x-other"].map(HeaderName::from_static);
        let mut headers = HeaderMap::new();
        headers.append(&one, HeaderValue::from(1));
        headers.append(&one, HeaderValue::from(2));
        assert_eq!(find_header(&headers, &one), Some(&HeaderValue::from(1)));
        assert_eq!(find_header(&headers, &other), None);
    }
}
