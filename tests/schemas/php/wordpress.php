<?php
// Drives WordPress without a web server: `install`, `edit`, or `view QUERY_STRING`.
// It exits with 1 if any statement failed, which WordPress itself only logs.

[, $step, $page] = $argv + [2 => ''];

define('ABSPATH', getenv('SL_WORDPRESS') . '/');
define('DB_HOST', '127.0.0.1:' . getenv('SL_PORT'));
define('DB_NAME', 'wordpress');
define('DB_USER', getenv('SL_USER'));
define('DB_PASSWORD', (string) getenv('SL_PASSWORD'));
define('DB_CHARSET', 'utf8mb4');
define('DB_COLLATE', '');
define('WP_HOME', 'http://127.0.0.1:1');
define('WP_SITEURL', WP_HOME);
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
define('WP_USE_THEMES', true);
if ($step === 'install') {
    define('WP_INSTALLING', true);
}
$table_prefix = 'wp_';
$_SERVER = ['HTTP_HOST' => '127.0.0.1:1', 'SERVER_NAME' => '127.0.0.1', 'REQUEST_METHOD' => 'GET',
    'REQUEST_URI' => "/?$page", 'SERVER_PROTOCOL' => 'HTTP/1.1', 'REMOTE_ADDR' => '127.0.0.1'] + $_SERVER;
parse_str($page, $_GET);

// These replace WordPress's own: no mail is sent, and generated class names repeat.
function wp_mail() { return true; }
function wp_rand($min = 0, $max = 0) { return mt_rand((int) $min, (int) $max ?: mt_getrandmax()); }
mt_srand(1);

require ABSPATH . 'wp-settings.php';

// The installer requests its own pages, which WP_HTTP_BLOCK_EXTERNAL allows.
add_filter('pre_http_request', fn() => new WP_Error('blocked', 'no requests'));
remove_action('template_redirect', 'redirect_canonical');
register_shutdown_function(function () {
    // The installer looks for its tables before it creates them.
    $is_probe = fn($error) => wp_installing() && str_ends_with($error['error_str'], "doesn't exist");
    $errors = array_filter($GLOBALS['EZSQL_ERROR'] ?? [], fn($error) => !$is_probe($error));
    foreach ($errors as $error) {
        fwrite(STDERR, "{$error['query']}\n    {$error['error_str']}\n");
    }
    if ($errors) {
        exit(1);
    }
});

function show(string $what, $value): void
{
    if (is_wp_error($value)) {
        throw new RuntimeException("$what: " . $value->get_error_message());
    }
    echo $what, ': ', json_encode($value, JSON_UNESCAPED_UNICODE), "\n";
}

function write_posts(): array
{
    require_once ABSPATH . 'wp-admin/includes/admin.php';
    // The samples carry the time of the installation.
    foreach (get_posts(['post_type' => 'any', 'post_status' => 'any']) as $sample) {
        wp_delete_post($sample->ID, true);
    }
    show('user', $editor = wp_insert_user(['user_login' => 'editor', 'user_pass' => 'for tests', 'role' => 'editor']));
    show('second user', is_wp_error(wp_insert_user(['user_login' => 'editor', 'user_pass' => 'x'])));
    $posts = [];
    for ($n = 1; $n <= 24; $n++) {
        $date = sprintf('2024-%02d-%02d 10:00:00', 1 + $n % 3, $n);
        show('post', $posts[$n] = wp_insert_post([
            'post_title' => "Post $n", 'post_content' => "Text number $n: é 表 😀 it's",
            'post_status' => $n % 8 ? 'publish' : 'draft', 'post_date' => $date,
            'post_author' => $n % 2 ? 1 : $editor, 'meta_input' => ['rank' => (7 * $n) % 24],
            'post_category' => [wp_create_category('Topic ' . $n % 3)], 'tags_input' => ['tag-' . $n % 4],
        ], true));
        for ($reply = 0, $parent = 0; $reply < $n % 5; $reply++) {
            $time = substr($date, 0, 11) . "1$reply:30:00";
            show('comment', $parent = wp_insert_comment([
                'comment_post_ID' => $posts[$n], 'comment_parent' => $parent, 'comment_author' => 'Reader',
                'comment_content' => "Reply $reply to $n", 'comment_date' => $time, 'comment_date_gmt' => $time,
                'comment_meta' => ['score' => $reply],
            ]));
        }
    }
    return $posts;
}

function change_posts(array $posts): void
{
    $page = ['post_type' => 'page', 'post_title' => 'About', 'post_status' => 'publish', 'post_date' => '2024-01-01 09:00:00'];
    show('page', wp_insert_post($page, true));
    show('update', wp_update_post(['ID' => $posts[4], 'post_content' => 'Changed'], true));
    show('revisions', count(wp_get_post_revisions($posts[4])));
    show('meta', [update_post_meta($posts[5], 'rank', 99), delete_post_meta($posts[6], 'rank')]);
    // This changes the shard key of a comment.
    $moved = get_comments(['post_id' => $posts[1], 'fields' => 'ids'])[0];
    show('move', wp_update_comment(['comment_ID' => $moved, 'comment_post_ID' => $posts[9]], true));
    show('trash', (bool) wp_trash_post($posts[2]));
    show('delete', [(bool) wp_delete_post($posts[3], true), wp_delete_term(get_term_by('slug', 'tag-3', 'post_tag')->term_id, 'post_tag')]);
    show('transient', [set_transient('t', 'a', 600), set_transient('t', 'b', 600)]);
    delete_expired_transients(true);
}

function read_posts(): void
{
    wp_cache_flush();
    $queries = [
        ['meta_key' => 'rank', 'orderby' => 'meta_value_num', 'posts_per_page' => 5, 'paged' => 2],
        ['meta_query' => [['key' => 'rank', 'compare' => 'NOT EXISTS']]],
        ['category_name' => 'topic-1', 'tag' => 'tag-0,tag-2', 'post_status' => 'any'],
        ['orderby' => ['comment_count' => 'DESC', 'ID' => 'ASC']],
    ];
    foreach ($queries as $arguments) {
        $query = new WP_Query($arguments);
        show('query', [$query->found_posts, wp_list_pluck($query->posts, 'post_title')]);
    }
    show('counts', [wp_count_posts(), wp_count_comments(), count_users(), get_transient('t')]);
    show('terms', wp_list_pluck(get_terms(['taxonomy' => ['category', 'post_tag']]), 'count', 'name'));
    show('comments', wp_list_pluck(get_comments(['meta_key' => 'score', 'meta_value' => 1]), 'comment_content'));
    show('archives', wp_get_archives(['echo' => false, 'show_post_count' => true]));
    // The upgrade compares the tables with their definitions, and must find nothing to change.
    require_once ABSPATH . 'wp-admin/includes/upgrade.php';
    show('upgrade', dbDelta(wp_get_db_schema(), false));
}

if ($step === 'install') {
    require ABSPATH . 'wp-admin/includes/upgrade.php';
    wp_install('Site', 'admin', 'admin@example.com', true, '', 'a password for tests');
} elseif ($step === 'edit') {
    change_posts(write_posts());
    read_posts();
} else {
    // A feed says when the last post was changed, which is the present time.
    add_filter('get_feed_build_date', fn() => '');
    echo "\n=== /?$page\n";
    wp();
    if (is_404()) {
        throw new RuntimeException("/?$page is not found");
    }
    require ABSPATH . WPINC . '/template-loader.php';
}
