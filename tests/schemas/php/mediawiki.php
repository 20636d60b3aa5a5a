<?php
// Edits and reads an installed MediaWiki through its API, and prints the responses. It is a
// maintenance script, and exits with 1 if any statement failed, even in a job or a deferred update.

use MediaWiki\Logger\LoggerFactory;
use MediaWiki\Logger\Spi;
use MediaWiki\MediaWikiServices;
use Psr\Log\AbstractLogger;

require getenv('MW_INSTALL_PATH') . '/maintenance/Maintenance.php';

class Exercise extends Maintenance
{
    /** The clock starts in 2037, and advances by a minute for each request. */
    private int $now = 2114380800;
    public static array $errors = [];

    public function finalSetup($settings = null)
    {
        parent::finalSetup($settings);
        LoggerFactory::registerProvider(new class implements Spi {
            public function getLogger($channel)
            {
                return new class ($channel) extends AbstractLogger {
                    public function __construct(private string $channel) {}

                    public function log($level, $message, array $context = []): void
                    {
                        if ($level === 'error' && in_array($this->channel, ['DBQuery', 'DBConnection', 'exception'])) {
                            Exercise::$errors[] = "$message " . json_encode(array_filter($context, 'is_scalar'));
                        }
                    }
                };
            }
        });
    }

    private function request(array $parameters): void
    {
        MWTimestamp::setFakeTime($this->now += 60);
        $context = RequestContext::getMain();
        $request = new FauxRequest($parameters, true, $context->getRequest()->getSession());
        $context->setRequest($request);
        $context->setUser($user = User::newFromName('Admin'));
        if (!in_array($parameters['action'], ['query', 'parse', 'compare'])) {
            $salt = $parameters['action'] === 'watch' ? 'watch' : '';
            $request->setVal('token', $user->getEditToken($salt, $request));
        }
        $api = new ApiMain($context, true);
        $api->execute();
        DeferredUpdates::doUpdates();
        $text = json_encode($api->getResult()->getResultData(null, ['Strip' => 'all']), JSON_UNESCAPED_UNICODE);
        // Other times are those of the installation.
        echo json_encode($parameters), "\n", preg_replace('/\b20(?!37)\d\d-\d\d-\d\dT[\d:]+Z/', 'TIME', $text), "\n";
    }

    private function write(): void
    {
        $this->request(['action' => 'edit', 'title' => 'Template:Box', 'text' => 'Box {{{1}}}']);
        for ($n = 1; $n <= 12; $n++) {
            $links = '[[Page ' . ($n % 12 + 1) . ']] [[Page 1]] [[Category:Topic ' . $n % 3 . ']]';
            $text = "Text number $n: é 表 {{Box|$n}} $links [https://example.com/$n]";
            $this->request(['action' => 'edit', 'title' => "Page $n", 'text' => $text, 'summary' => "new $n"]);
        }
        foreach ([1, 2, 3, 1] as $round => $n) {
            $this->request(['action' => 'edit', 'title' => "Page $n", 'appendtext' => " more [[Other $round]]"]);
        }
        $this->request(['action' => 'edit', 'title' => 'Template:Box', 'text' => 'Frame {{{1}}} [[Category:Framed]]']);
        $this->request(['action' => 'watch', 'titles' => 'Page 1|Page 2']);
        $this->request(['action' => 'move', 'from' => 'Page 2', 'to' => 'Moved']);
        $this->request(['action' => 'protect', 'title' => 'Page 4', 'protections' => 'edit=sysop']);
        $this->request(['action' => 'delete', 'title' => 'Page 3', 'reason' => 'test']);
        $this->request(['action' => 'delete', 'title' => 'Page 5', 'reason' => 'test']);
        $this->request(['action' => 'undelete', 'title' => 'Page 3']);
        $jobs = MediaWikiServices::getInstance()->getJobRunner()->run(['maxJobs' => 1000]);
        foreach ($jobs['jobs'] as $job) {
            if ($job['status'] !== 'ok') {
                self::$errors[] = json_encode($job);
            }
        }
    }

    private function read(): void
    {
        $queries = [
            ['list' => 'allpages|allcategories|alllinks|allusers', 'acprop' => 'size', 'allimit' => 50, 'auprop' => 'editcount'],
            ['list' => 'backlinks|embeddedin', 'bltitle' => 'Page 1', 'eititle' => 'Template:Box'],
            ['list' => 'categorymembers', 'cmtitle' => 'Category:Topic 1'],
            ['list' => 'recentchanges|logevents', 'rclimit' => 50, 'rcprop' => 'title|ids|sizes|comment|timestamp'],
            ['list' => 'usercontribs|watchlistraw|alldeletedrevisions', 'ucuser' => 'Admin', 'uclimit' => 50],
            ['list' => 'exturlusage', 'euquery' => 'example.com', 'euprotocol' => 'https'],
            ['list' => 'search', 'srsearch' => 'more', 'srwhat' => 'text'],
            ['prop' => 'revisions', 'titles' => 'Page 1', 'rvlimit' => 9, 'rvprop' => 'ids|size|sha1|user|content', 'rvslots' => 'main'],
            ['meta' => 'siteinfo', 'siprop' => 'statistics'],
            ['list' => 'querypage', 'qppage' => 'Wantedpages'],
            ['list' => 'querypage', 'qppage' => 'Mostlinked', 'qplimit' => 1],
        ];
        foreach ($queries as $query) {
            $this->request(['action' => 'query'] + $query);
        }
        // One page at a time: MediaWiki reads several without ORDER BY, and lists them as they come.
        foreach (['Page 2', 'Page 3', 'Page 7'] as $page) {
            $properties = 'links|categories|templates|contributors';
            $this->request(['action' => 'query', 'prop' => $properties, 'titles' => $page, 'redirects' => 1]);
            $this->request(['action' => 'parse', 'page' => $page, 'prop' => 'text|links', 'disablelimitreport' => 1]);
        }
        $this->request(['action' => 'compare', 'fromtitle' => 'Page 1', 'totitle' => 'Page 3']);
    }

    public function execute()
    {
        $this->write();
        $this->read();
        if (self::$errors) {
            $this->fatalError(implode("\n", self::$errors));
        }
    }
}

$maintClass = Exercise::class;
require RUN_MAINTENANCE_IF_MAIN;
