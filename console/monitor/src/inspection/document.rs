//! Renders a report as one printable, self-contained HTML file.

use super::{
    Report,
    check::{FixLocation, Language, Level, LocalizedText},
};

const STYLE: &str = "\
body{font:14px/1.5 system-ui,'Noto Sans SC','PingFang SC','Microsoft YaHei',sans-serif;color:#1c2430;margin:0 auto;\
max-width:60rem;padding:2rem}h1{font-size:1.6rem;margin:0 0 .25rem}h2{font-size:1.1rem;margin:2rem 0 .5rem}\
.about{color:#56606e}.counts{display:flex;gap:1rem;margin:1.5rem 0}.counts div{border:1px solid #d5dae1;\
border-radius:.5rem;padding:.5rem 1rem;min-width:6rem}.counts b{display:block;font-size:1.6rem}\
section{border:1px solid #d5dae1;border-left-width:.35rem;border-radius:.4rem;padding:.75rem 1rem;margin:.75rem 0;\
break-inside:avoid}.high{border-left-color:#b3261e}.medium{border-left-color:#a15c00}.low{border-left-color:#3d6bb3}\
h3{font-size:1rem;margin:0}p{margin:.25rem 0}table{border-collapse:collapse;width:100%;margin-top:.5rem}\
th,td{border-top:1px solid #e4e8ed;text-align:left;vertical-align:top;padding:.3rem .5rem .3rem 0;\
overflow-wrap:anywhere}th{color:#56606e;font-weight:600}code{font:12px/1.5 ui-monospace,monospace}\
@media print{body{padding:0;max-width:none}@page{margin:15mm}}";

const TITLE: LocalizedText = LocalizedText("Inspection report", "巡检报告");
const CHECKS: LocalizedText = LocalizedText("checks", "项检查");
const SERVERS: LocalizedText = LocalizedText("servers", "台服务器");
const CLEAN: LocalizedText = LocalizedText("No problems found.", "未发现问题。");
const UNSEEN: LocalizedText = LocalizedText("Not inspected", "未能检查");
const MORE: LocalizedText = LocalizedText("more findings of this check", "项同类问题未列出");
const WHERE: LocalizedText = LocalizedText("Object", "对象");
const EVIDENCE: LocalizedText = LocalizedText("Evidence", "证据");
const FIX: LocalizedText = LocalizedText("Fix", "修复方法");

/// Renders `report` as HTML. `moment` is its creation time, formatted for display.
pub fn html(report: &Report, moment: &str, language: Language) -> String {
    let word = |words: LocalizedText| words.in_language(language);
    let report = report.clone().told(language);
    let tag = match language {
        Language::English => "en",
        Language::Chinese => "zh-CN",
    };
    let (title, cluster) = (word(TITLE), escaped(&report.cluster));
    let mut page = format!(
        "<!doctype html>\n<html lang=\"{tag}\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width\"><title>{title} {} · {cluster}</title><style>{STYLE}</style></head>\
         <body><h1>{title} {}</h1><p class=\"about\">{cluster} · {} · {} {} · {} {} · Shardline {}</p>\
         <div class=\"counts\">",
        report.id,
        report.id,
        escaped(moment),
        report.checks,
        word(CHECKS),
        report.servers,
        word(SERVERS),
        escaped(&report.version)
    );
    for level in Level::ALL {
        page.push_str(&format!("<div><b>{}</b>{}</div>", report.count(level), word(level.words())));
    }
    page.push_str("</div>");
    if report.findings.is_empty() {
        page.push_str(&format!("<p>{}</p>", word(CLEAN)));
    }
    let mut rest = &report.findings[..];
    while let Some(first) = rest.first() {
        let end = rest.iter().position(|one| one.check != first.check).unwrap_or(rest.len());
        let (same, others) = rest.split_at(end);
        rest = others;
        page.push_str(&format!(
            "<section class=\"{}\"><h3>{} <small>· {} · <code>{}</code></small></h3><p>{}</p>\
             <table><tr><th>{}</th><th>{}</th><th>{}</th></tr>",
            first.level,
            escaped(&first.title),
            word(first.level.words()),
            escaped(&first.check),
            escaped(&first.impact),
            word(WHERE),
            word(EVIDENCE),
            word(FIX)
        ));
        for one in same {
            page.push_str(&format!(
                "<tr><td>{}</td><td>{}</td><td>{}<br><code>{}</code></td></tr>",
                escaped(&one.subject),
                escaped(&one.evidence),
                word(place(one.fix.place)),
                escaped(&one.fix.text)
            ));
        }
        page.push_str("</table>");
        if let Some(more) = report.left_out.get(&first.check) {
            page.push_str(&format!("<p>+ {more} {}</p>", word(MORE)));
        }
        page.push_str("</section>");
    }
    if !report.unseen.is_empty() {
        page.push_str(&format!("<h2>{}</h2><ul>", word(UNSEEN)));
        for one in &report.unseen {
            page.push_str(&format!("<li>{}</li>", escaped(one)));
        }
        page.push_str("</ul>");
    }
    page.push_str("</body></html>\n");
    page
}

/// The localized label for where a fix is applied.
pub fn place(place: FixLocation) -> LocalizedText {
    match place {
        FixLocation::Server => LocalizedText("SQL on that server", "在该服务器上执行 SQL"),
        FixLocation::Cluster => LocalizedText("SQL through a proxy", "通过代理执行 SQL"),
        FixLocation::Shell => LocalizedText("Command", "命令"),
        FixLocation::OptionFile => LocalizedText("Option file, then restart", "写入配置文件并重启"),
    }
}

fn escaped(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            '"' => safe.push_str("&quot;"),
            '\'' => safe.push_str("&#39;"),
            c => safe.push(c),
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspection::{Facts, facts::JobFacts, report::inspect};

    #[test]
    fn what_is_told_of_a_cluster_is_text_and_nothing_else() {
        let error = "<script>alert('x')</script>".to_owned();
        let job = JobFacts { id: 7, phase: "failed".to_owned(), error, ..JobFacts::default() };
        let facts = Facts { jobs: vec![job], ..Facts::default() };
        let report = inspect(&facts, &[]).expect("inspected");
        for (language, title) in
            [(Language::English, "Job failed"), (Language::Chinese, "任务失败")]
        {
            let page = html(&report, "now", language);
            assert!(page.contains(title) && page.contains("rebalance resume 7"), "{page}");
            assert!(page.contains("&lt;script&gt;") && !page.contains("<script"), "{page}");
        }
    }
}
