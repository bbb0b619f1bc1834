<?php
// Laravel: results in its cache, a delay, a retry and a chain. run.py describes the environment and the files.

declare(strict_types=1);

require 'Illuminate/autoload.php';
require_once 'Predis/Autoloader.php';
Predis\Autoloader::register();

use Illuminate\Bus\Queueable;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Application;
use Illuminate\Queue\InteractsWithQueue;
use Illuminate\Queue\WorkerOptions;
use Illuminate\Support\Facades\{Bus, Cache, Facade};

final class Work implements ShouldQueue
{
    use InteractsWithQueue, Queueable;

    public function __construct(public string $name, public string $data = '', public bool $hasResult = true)
    {
    }

    public function handle(): void
    {
        if ($this->name === 'retried' && $this->attempts() === 1) {
            throw new RuntimeException('the first attempt fails on purpose');
        }

        record('performed', $this->name);
        if ($this->hasResult) {
            Cache::put($this->name, $this->data, 900);
        }
    }
}

function boot(string $mode): Application
{
    $server = ['host' => '127.0.0.1', 'port' => explode(',', getenv('QUEUE_PORTS'))[0], 'database' => getenv('QUEUE_DATABASE')];
    // If the reply to a pop is lost, the job stays reserved for this many seconds.
    $queue = ['driver' => 'redis', 'queue' => 'default', 'retry_after' => $mode === 'outage' ? 10 : 90];

    $app = new Application(getcwd());
    $app->instance('env', 'production');
    $app->instance('config', new Illuminate\Config\Repository([
        'database' => ['redis' => ['client' => 'predis', 'default' => $server]],
        'queue' => ['default' => 'redis', 'connections' => ['redis' => $queue]],
        'cache' => ['default' => 'redis', 'prefix' => 'cache', 'stores' => ['redis' => ['driver' => 'redis']]],
        'logging' => ['default' => 'stderr', 'channels' => ['stderr' => ['driver' => 'errorlog']]],
    ]));
    $app->singleton(ExceptionHandler::class, Illuminate\Foundation\Exceptions\Handler::class);
    Facade::setFacadeApplication($app);

    foreach (['Filesystem', 'Redis', 'Cache', 'Bus', 'Queue'] as $component) {
        $app->register("Illuminate\\$component\\{$component}ServiceProvider");
    }
    $app->boot();
    return $app;
}

function record(string $file, string $job): void
{
    file_put_contents($file, "$job\n", FILE_APPEND);
}

function send(Work $job): Work
{
    Bus::dispatch($job);
    record('acknowledged', $job->name);
    return $job;
}

function awaitResult(Work $job): void
{
    while (($result = Cache::get($job->name)) === null) {
        usleep(200_000);
    }
    if ($result !== $job->data) {
        throw new RuntimeException("job $job->name has a wrong result");
    }
}

function exercise(): void
{
    $jobs = array_map(fn (int $number): Work => send(new Work("$number", "é/\t$number")), range(0, 9));
    $jobs[] = send((new Work('delayed', 'later'))->delay(1));
    $jobs[] = send(new Work('retried', 'again'));

    $second = new Work('second', 'after');
    send((new Work('first'))->chain([$second]));
    array_map('awaitResult', [...$jobs, $second]);
}

/** Delays jobs of about 1 kB each. The worker's first pop moves all that are due in one script. */
function pileUp(int $count): void
{
    for ($job = 0; $job < $count; $job++) {
        send((new Work("$job", str_repeat('x', 500), hasResult: false))->delay(1));
    }
}

function stream(): never
{
    for ($job = 0;; $job++) {
        try {
            send(new Work("$job", hasResult: false));
        } catch (Predis\PredisException $error) {
            echo "job $job: {$error->getMessage()}\n";
        }

        do {
            usleep(200_000);
        } while (count(file('acknowledged')) - count(file('performed')) >= 20);
    }
}

$mode = getenv('QUEUE_MODE');
$app = boot($mode);
if (($argv[1] ?? '') === 'worker') {
    // The loop of `artisan queue:work --tries 3 --sleep 1 --memory 1024`.
    exit($app['queue.worker']->daemon('redis', 'default', new WorkerOptions(memory: 1024, sleep: 1, maxTries: 3)));
}

match ($mode) {
    'defaults' => exercise(),
    'large' => awaitResult(send(new Work('large', str_repeat('x', (int) getenv('QUEUE_JOB_BYTES'))))),
    'backlog' => pileUp((int) getenv('QUEUE_BACKLOG')),
    'outage' => stream(),
};
