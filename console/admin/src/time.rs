//! Moments in UTC: as text for people, and out of a date.

/// A moment as `2026-11-21 00:00:00Z`.
pub fn moment(unix_s: u64) -> String {
    let (days, second) = (unix_s / 86_400, unix_s % 86_400);
    // Civil from days (H. Hinnant): years begin in March.
    let z = days + 719_468;
    let (era, of_era) = (z / 146_097, z % 146_097);
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let day = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let (day, month) =
        (day - (153 * month + 2) / 5 + 1, if month < 10 { month + 3 } else { month - 9 });
    let year = year + era * 400 + u64::from(month <= 2);
    format!(
        "{year}-{month:02}-{day:02} {:02}:{:02}:{:02}Z",
        second / 3_600,
        second / 60 % 60,
        second % 60
    )
}

/// Seconds since 1970 of a date and a time of day; None for what is no date.
pub fn unix_s(year: u64, month: u64, day: u64, [hour, minute, second]: [u64; 3]) -> Option<u64> {
    if !(1970..=9999).contains(&year) || !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }
    let year = year - u64::from(month <= 2);
    let (era, of_era) = (year / 400, year % 400);
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let days = era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year;
    Some((days - 719_468) * 86_400 + hour * 3_600 + minute * 60 + second)
}

/// Milliseconds since 1970 of `2026-11-21 00:00:05` or `2026-11-21T00:00:05.250Z`, both in UTC.
pub fn parse_ms(text: &str) -> Option<u64> {
    let (date, time) = text.trim().trim_end_matches('Z').split_once([' ', 'T'])?;
    let (time, fraction) = time.split_once('.').unwrap_or((time, ""));
    let numbers = |text: &str, between: char| -> Option<[u64; 3]> {
        let all: Option<Vec<u64>> = text.split(between).map(|one| one.parse().ok()).collect();
        all?.try_into().ok()
    };
    let ([year, month, day], clock) = (numbers(date, '-')?, numbers(time, ':')?);
    let in_a_day = clock[0] < 24 && clock[1] < 60 && clock[2] < 60;
    let ms = format!("{fraction:0<3}").get(..3)?.parse::<u64>().ok()?;
    unix_s(year, month, day, clock).filter(|_| in_a_day).map(|second| second * 1_000 + ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_and_back() {
        for (text, at) in [
            ("1970-01-01 00:00:00Z", 0),
            ("2000-02-28 23:59:59Z", 951_782_399),
            ("2026-11-21 00:00:00Z", 1_795_219_200),
        ] {
            assert_eq!(moment(at), text);
            let part = |range: std::ops::Range<usize>| text[range].parse().expect("a number");
            let clock = [part(11..13), part(14..16), part(17..19)];
            assert_eq!(unix_s(part(0..4), part(5..7), part(8..10), clock), Some(at));
        }
        assert_eq!(unix_s(2026, 13, 1, [0; 3]), None);
    }

    #[test]
    fn moments_as_people_write_them() {
        let at = 951_782_399_000;
        assert_eq!(parse_ms("2000-02-28 23:59:59"), Some(at));
        assert_eq!(parse_ms(" 2000-02-28T23:59:59.25Z"), Some(at + 250));
        for wrong in ["", "2000-02-28", "2000-02-28 24:00:00", "2000-02 10:00:00", "x y"] {
            assert_eq!(parse_ms(wrong), None, "{wrong}");
        }
    }
}
