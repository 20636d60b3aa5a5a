//! Formats an error together with its causes.

/// Formats an error and its chain of causes as one line.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let said = cause.to_string();
        // Some errors already include their cause in their message.
        if !text.trim_end_matches('\'').ends_with(said.trim_end_matches('\'')) {
            text += &format!(": {said}");
        }
        source = cause.source();
    }
    text
}
