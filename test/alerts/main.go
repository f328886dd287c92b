// Command alerts reads a running cluster as a Prometheus server would: by its
// own discovery, scraping, storage, queries and rules, of a configuration that is used as
// it stands. It says what the rules and a dashboard find there.
//
// It is a module of its own, so that the agent has nothing to do with what it needs.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	_ "github.com/prometheus/prometheus/discovery/http" // as a configuration names it
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/tsdb"
)

// Found is what the program prints.
type found struct {
	Panels []query  // of the dashboard
	Alerts []query  // each name that a rule asks for
	Firing []string // the alerts that fire
}

type query struct {
	Of, Expr string
	Series   int
}

func main() {
	file := flag.String("config", "prometheus.yml", "the server's configuration")
	board := flag.String("dashboard", "", "a dashboard of Grafana")
	wait := flag.Duration("wait", time.Minute, "how long to look for what is not found at once")
	fires := flag.String("fires", "", "an alert to wait for")
	interval := flag.Duration("interval", 2*time.Second, "between two scrapes, whatever the configuration says")
	await := flag.Bool("await", false, "instead of evaluating the rules, wait for a result of each query on standard input")
	flag.Parse()
	f, err := run(*file, *board, *fires, *interval, *wait, *await)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(f)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "alerts:", err)
		os.Exit(1)
	}
}

func run(file, board, fires string, interval, wait time.Duration, await bool) (*found, error) {
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	c, err := load(file, interval, log)
	if err != nil {
		return nil, err
	}
	panels, err := panelsOf(board)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "prometheus")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	db, err := tsdb.Open(dir, log, nil, tsdb.DefaultOptions(), nil)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	stop, err := scrapes(ctx, c, db, log)
	if err != nil {
		return nil, err
	}
	defer stop()

	reads := parser.NewParser(parser.Options{})
	engine := promql.NewEngine(promql.EngineOpts{Logger: log, MaxSamples: 1e7, Timeout: wait, EnableAtModifier: true, EnableNegativeOffset: true, Parser: reads})
	defer engine.Close()
	if await {
		return &found{}, awaitQueries(ctx, engine, db, interval)
	}
	manager := rules.NewManager(&rules.ManagerOptions{
		Context: ctx, QueryFunc: rules.EngineQueryFunc(engine, db), Queryable: db, AppendableV2: db, Logger: log, Parser: reads,
		NotifyFunc: func(context.Context, string, ...*rules.Alert) {},
	})
	groups, errs := manager.LoadGroups(time.Minute, labels.EmptyLabels(), "", nil, false, c.RuleFiles...)
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	w := &watcher{engine: engine, db: db, found: found{Panels: panels}}
	var alerts []*rules.AlertingRule
	for _, g := range groups {
		alerts = append(alerts, g.AlertingRules()...)
	}
	for _, a := range alerts {
		for _, name := range selectors(a.Query()) {
			w.found.Alerts = append(w.found.Alerts, query{Of: a.Name(), Expr: name})
		}
	}
	for {
		select {
		case <-ctx.Done():
			return &w.found, nil
		case <-time.After(interval):
		}
		whole, err := w.look(ctx)
		if err != nil && ctx.Err() == nil {
			return nil, err
		}
		// Time passes for the rules alone: what has to last for minutes is taken to.
		now := time.Now()
		for _, g := range groups {
			g.Eval(ctx, now)
			for _, later := range holds(g.AlertingRules()) {
				g.Eval(ctx, now.Add(later))
			}
		}
		w.found.Firing = nil
		for _, a := range alerts {
			if a.State() == rules.StateFiring {
				w.found.Firing = append(w.found.Firing, a.Name())
			}
		}
		if whole && (fires == "" || slices.Contains(w.found.Firing, fires)) {
			return &w.found, nil
		}
	}
}

// holds are how long the alerts of a group have to last.
func holds(all []*rules.AlertingRule) (after []time.Duration) {
	for _, a := range all {
		after = append(after, a.HoldDuration())
	}
	slices.Sort(after)
	return slices.Compact(after)
}

var intervals = regexp.MustCompile(`(?m)^(\s*scrape_(?:interval|timeout):).*$`)

// load reads a configuration as a server does, with another interval.
func load(file string, interval time.Duration, log *slog.Logger) (*config.Config, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	quick := file + ".quick"
	if err := os.WriteFile(quick, intervals.ReplaceAll(text, fmt.Appendf(nil, "$1 %s", interval)), 0o600); err != nil {
		return nil, err
	}
	defer os.Remove(quick)
	return config.LoadFile(quick, false, log)
}

// scrapes reads all targets into db until it is stopped.
func scrapes(ctx context.Context, c *config.Config, db *tsdb.DB, log *slog.Logger) (stop func(), err error) {
	r := prometheus.NewRegistry()
	sd, err := discovery.CreateAndRegisterSDMetrics(r)
	if err != nil {
		return nil, err
	}
	finds := discovery.NewManager(ctx, log, r, sd, discovery.Updatert(100*time.Millisecond))
	reads, err := scrape.NewManager(&scrape.Options{DiscoveryReloadInterval: 100e6}, log, nil, nil, db, r)
	if err != nil {
		return nil, err
	}
	if err := reads.ApplyConfig(c); err != nil {
		return nil, err
	}
	jobs, err := c.GetScrapeConfigs()
	if err != nil {
		return nil, err
	}
	by := map[string]discovery.Configs{}
	for _, j := range jobs {
		by[j.JobName] = j.ServiceDiscoveryConfigs
	}
	if err := finds.ApplyConfig(by); err != nil {
		return nil, err
	}
	go func() { _ = finds.Run() }() // until ctx ends
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = reads.Run(finds.SyncCh())
	}()
	return func() { reads.Stop(); <-done }, nil
}

// watcher remembers of each query how many series it has found at most.
type watcher struct {
	engine *promql.Engine
	db     *tsdb.DB
	found  found
}

// look asks again what has found nothing yet; whole says that there is no such query.
func (w *watcher) look(ctx context.Context) (whole bool, err error) {
	whole = true
	for _, all := range [][]query{w.found.Panels, w.found.Alerts} {
		for i := range all {
			if all[i].Series > 0 {
				continue
			}
			q, err := w.engine.NewInstantQuery(ctx, w.db, nil, all[i].Expr, time.Now())
			if err != nil {
				return false, fmt.Errorf("%s: %s: %w", all[i].Of, all[i].Expr, err)
			}
			result := q.Exec(ctx)
			if result.Err != nil {
				return false, fmt.Errorf("%s: %s: %w", all[i].Of, all[i].Expr, result.Err)
			}
			if v, ok := result.Value.(promql.Vector); ok {
				all[i].Series = len(v)
			}
			q.Close()
			whole = whole && all[i].Series > 0
		}
	}
	return whole, nil
}

// selectors are the series that an expression is about. Of answers with errors there
// need not be any.
func selectors(e parser.Expr) (all []string) {
	parser.Inspect(e, func(n parser.Node, _ []parser.Node) error {
		if s, ok := n.(*parser.VectorSelector); ok {
			matchers := slices.DeleteFunc(slices.Clone(s.LabelMatchers), func(m *labels.Matcher) bool { return m.Name == "code" })
			all = append(all, (&parser.VectorSelector{LabelMatchers: matchers}).String())
		}
		return nil
	})
	slices.Sort(all)
	return slices.Compact(all)
}

// variables are Grafana's, with values that it could give them.
var variables = regexp.MustCompile(`\$__rate_interval|\$[a-z]+`)

// panelsOf are the queries of a dashboard.
func panelsOf(file string) (all []query, err error) {
	if file == "" {
		return nil, nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	type panel struct {
		Title   string
		Targets []struct{ Expr string }
		Panels  []json.RawMessage
	}
	var board struct{ Panels []panel }
	if err := json.Unmarshal(text, &board); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	for _, p := range board.Panels {
		for _, t := range p.Targets {
			expr := variables.ReplaceAllStringFunc(t.Expr, func(name string) string {
				if name == "$__rate_interval" {
					return "1m"
				}
				return ".*"
			})
			all = append(all, query{Of: p.Title, Expr: expr})
		}
	}
	return all, nil
}
