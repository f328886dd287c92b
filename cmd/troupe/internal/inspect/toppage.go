package inspect

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/term"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/metrics/pkg/apis/metrics/v1beta1"
	metricsclient "k8s.io/metrics/pkg/client/clientset/versioned"

	"github.com/troupe-sh/troupe/api/forecast"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

const (
	refreshInterval = 2 * time.Second
	pageRows        = 10 // rows per table if the output is not a terminal
)

// topPage is the live overview of "troupe top".
type topPage struct {
	client     *sdk.Client
	metrics    metricsclient.Interface
	byMem      bool   // sort pods by memory instead of CPU
	filter     string // substring that pods and actors must match
	typing     bool   // the user is editing the filter
	refreshErr error  // if set, the displayed sample is stale

	namespace  string // of the pods and warnings; empty: all
	restricted bool   // the user cannot list nodes and all events
}

// topSample is the data of one refresh.
type topSample struct {
	at        time.Time
	nodes     []*corev1.Node
	nodeUsage map[string]corev1.ResourceList // by node
	forecasts map[string]forecast.Filling    // when memory will run out, by node
	pods      []v1beta1.PodMetrics
	actors    []*messages.Actor
	events    []*corev1.Event
}

// runOverview shows the overview until the user quits. Without a terminal, it prints it once.
func runOverview(ctx context.Context, a *connection.Agent, streams genericiooptions.IOStreams, namespace string) error {
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	config, err := a.ToRESTConfig()
	if err != nil {
		return err
	}
	p := &topPage{client: c, namespace: namespace}
	if p.metrics, err = metricsclient.NewForConfig(config); err != nil {
		return err
	}
	restricted, err := a.Restricted(ctx) // the user is not a cluster administrator
	if restricted {
		// A trial sample shows whether the user can read the whole cluster. If not, show one namespace.
		_, err = p.sample(ctx)
		if apierrors.IsForbidden(err) {
			p.restricted = true
			p.namespace, _, err = a.ToRawKubeConfigLoader().Namespace()
		}
	}
	if err != nil {
		return err
	}
	in, out := fileOf(streams.In), fileOf(safetext.Unwrap(streams.Out))
	if in == nil || out == nil || !term.IsTerminal(int(in.Fd())) || !term.IsTerminal(int(out.Fd())) {
		latest, err := p.sample(ctx)
		if err != nil {
			return err
		}
		_, err = io.WriteString(streams.Out, strings.Join(p.draw(latest, 0, 0), "\n")+"\n")
		return err
	}
	return p.run(ctx, in, out)
}

func fileOf(stream any) *os.File {
	f, _ := stream.(*os.File)
	return f
}

// ANSI escape sequences.
const (
	enterAltScreen = "\x1b[?1049h\x1b[?25l" // also hides the cursor
	leaveAltScreen = "\x1b[?25h\x1b[?1049l"
	cursorHome     = "\x1b[H"
	clearLineEnd   = "\x1b[K"
	clearBelow     = "\x1b[J"
	bold           = "\x1b[1m"
	boldOff        = "\x1b[0m"
)

// run draws the page every two seconds, and after each key.
func (p *topPage) run(ctx context.Context, in, out *os.File) error {
	terminalState, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return err
	}
	defer term.Restore(int(in.Fd()), terminalState) //nolint:errcheck // the command is exiting
	resized := make(chan os.Signal, 1)
	restore, err := prepareScreen(out, resized)
	if err != nil {
		return err
	}
	defer restore()
	fmt.Fprint(out, enterAltScreen)
	defer fmt.Fprint(out, leaveAltScreen)
	keys := make(chan byte)
	go func() { // runs until the process exits: a terminal read cannot be cancelled
		b := make([]byte, 1)
		for {
			if _, err := in.Read(b); err != nil {
				close(keys)
				return
			}
			keys <- b[0]
		}
	}()
	samples := make(chan topSample)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failed := make(chan error)
	go p.poll(ctx, samples, failed)
	var latest topSample
	for {
		width, height, err := term.GetSize(int(out.Fd()))
		if err != nil {
			return err
		}
		if !latest.at.IsZero() || p.refreshErr != nil {
			fmt.Fprint(out, cursorHome+strings.Join(p.draw(latest, width, height), clearLineEnd+"\r\n")+clearLineEnd+clearBelow)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-resized:
		case latest = <-samples:
			p.refreshErr = nil
		case p.refreshErr = <-failed:
		case key, ok := <-keys:
			if !ok {
				return nil
			}
			if quit := p.handleKey(key); quit {
				return nil
			}
		}
	}
}

// poll sends a sample or an error every refreshInterval.
func (p *topPage) poll(ctx context.Context, samples chan<- topSample, failed chan<- error) {
	for {
		latest, err := p.sample(ctx)
		if err != nil {
			select {
			case failed <- err:
			case <-ctx.Done():
				return
			}
		} else {
			select {
			case samples <- latest:
			case <-ctx.Done():
				return
			}
		}
		select {
		case <-time.After(refreshInterval):
		case <-ctx.Done():
			return
		}
	}
}

// Control keys.
const (
	keyCtrlC     = 3 // Ctrl-C
	keyCtrlD     = 4 // Ctrl-D
	keyBackspace = 8
	keyEnter     = 13
	keyEscape    = 27
	keyDelete    = 127
)

// handleKey applies a key press and reports whether to quit.
func (p *topPage) handleKey(key byte) (end bool) {
	if key == keyCtrlC || key == keyCtrlD {
		return true
	}
	if !p.typing {
		switch key {
		case 'q':
			return true
		case 'c':
			p.byMem = false
		case 'm':
			p.byMem = true
		case '/':
			p.typing, p.filter = true, ""
		}
		return false
	}
	switch {
	case key == keyEnter:
		p.typing = false
	case key == keyEscape:
		p.typing, p.filter = false, ""
	case key == keyBackspace || key == keyDelete:
		p.filter = p.filter[:max(0, len(p.filter)-1)]
	case key > ' ' && key < keyDelete:
		p.filter += string(key)
	}
	return false
}

// sample queries the cluster. It omits data that a node fails to provide.
func (p *topPage) sample(ctx context.Context) (sample topSample, err error) {
	if p.restricted {
		return p.sampleNamespace(ctx)
	}
	sample = topSample{at: time.Now(), nodeUsage: map[string]corev1.ResourceList{}, forecasts: map[string]forecast.Filling{}}
	nodes, err := sdk.For[*corev1.Node](p.client).List(ctx, metav1.ListOptions{})
	if err != nil {
		return sample, err
	}
	sample.nodes = nodes.Items
	if used, err := p.metrics.MetricsV1beta1().NodeMetricses().List(ctx, metav1.ListOptions{}); err == nil {
		for _, n := range used.Items {
			sample.nodeUsage[n.Name] = n.Usage
		}
	}
	if used, err := p.metrics.MetricsV1beta1().PodMetricses(p.namespace).List(ctx, metav1.ListOptions{}); err == nil {
		sample.pods = used.Items
	}
	histories, err := fromAllNodes(ctx, p.client, io.Discard, "", func(ctx context.Context, c *sdk.Client, node string) ([]usageHistory, error) {
		used, err := c.UsagePast(ctx, "")
		return []usageHistory{{node, used}}, err
	})
	if err != nil {
		return sample, err
	}
	for _, n := range sample.nodes {
		for _, history := range histories {
			if history.node == n.Name {
				if f, growing := forecast.Memory(history.used, n.Status.Capacity.Memory().Value()); growing {
					sample.forecasts[n.Name] = f
				}
			}
		}
	}
	hot := &messages.ListActors{Hottest: hotRows}
	sample.actors, err = fromAllNodes(ctx, p.client, io.Discard, "", func(ctx context.Context, c *sdk.Client, _ string) ([]*messages.Actor, error) {
		return c.FindActors(ctx, hot)
	})
	if err != nil {
		return sample, err
	}
	events, err := sdk.For[*corev1.Event](p.client).Namespace(p.namespace).List(ctx, metav1.ListOptions{FieldSelector: "type=" + corev1.EventTypeWarning})
	if err != nil {
		return sample, err
	}
	sample.events = events.Items
	return sample, nil
}

type usageHistory struct {
	node string
	used *messages.UsagePast
}

// draw returns the page's lines, cropped to width and height. Zero means that there is no terminal.
func (p *topPage) draw(sample topSample, width, height int) []string {
	title := fmt.Sprintf("%d nodes, %d pods measured, %s", len(sample.nodes), len(sample.pods), sample.at.Format(time.TimeOnly))
	if p.namespace != "" {
		title = fmt.Sprintf("namespace %s, %d pods measured, %s", p.namespace, len(sample.pods), sample.at.Format(time.TimeOnly))
	}
	if height > 0 {
		switch {
		case p.typing:
			title += "   filter: " + p.filter + "_"
		case p.filter != "":
			title += "   filter: " + p.filter + "   / new filter"
		default:
			title += "   c by CPU   m by memory   / filter   q quit"
		}
	}
	if p.refreshErr != nil {
		title = "Refresh failed: " + strings.Join(strings.Fields(p.refreshErr.Error()), " ")
	}
	pods, actors := p.podRows(sample), p.actorRows(sample)
	warnings := warningRows(sample)
	maxRows := pageRows
	if height > 0 { // the other three tables share the space below the nodes
		nodeLines := min(len(sample.nodes)+1, height/3)
		// Subtract the title, and a blank line and a header for each of the three tables.
		maxRows = max(1, (height-nodeLines-1-3*2)/3)
	}
	lines := []string{title}
	parts := []struct {
		rows     [][]string
		maxShown int
	}{
		{p.nodeRows(sample), max(maxRows, height/3)},
		{pods, maxRows},
		{actors, maxRows},
		{warnings, maxRows},
	}
	for _, part := range parts {
		if len(part.rows) < 2 { // only the header
			continue
		}
		var b strings.Builder
		_ = output.Table(&b, part.rows[:min(len(part.rows), part.maxShown+1)]) // strings.Builder never fails
		table := strings.Split(strings.TrimRight(b.String(), "\n"), "\n")
		if height > 0 {
			table[0] = bold + shorten.Runes(table[0], width) + boldOff
		}
		lines = append(lines, "")
		lines = append(lines, table...)
	}
	for i, line := range lines {
		if width > 0 && !strings.HasPrefix(line, bold) {
			lines[i] = shorten.Runes(line, width)
		}
	}
	if height > 0 {
		lines = lines[:min(len(lines), height)]
	}
	return lines
}

func (p *topPage) nodeRows(sample topSample) [][]string {
	rows := [][]string{{"MACHINE", "STATE", "CPU", "CPU%", "MEMORY", "MEMORY%", "MEMORY IS FULL"}}
	for _, n := range sample.nodes {
		state := "NotReady"
		if nodecondition.IsReady(n) {
			state = "Ready"
		}
		used, full := sample.nodeUsage[n.Name], "not soon"
		if f, ok := sample.forecasts[n.Name]; ok {
			full = strings.TrimPrefix(f.String(), "full ")
		}
		if used == nil {
			rows = append(rows, []string{n.Name, state, "<unknown>", "", "<unknown>", "", full})
			continue
		}
		milliCPU := used.Cpu().MilliValue()
		memory := used.Memory().Value()
		rows = append(rows, []string{
			n.Name, state,
			strconv.FormatInt(milliCPU, 10) + "m", percent(milliCPU, n.Status.Capacity.Cpu().MilliValue()),
			forecast.Bytes(memory), percent(memory, n.Status.Capacity.Memory().Value()),
			full,
		})
	}
	return rows
}

func percent(part, whole int64) string {
	if whole == 0 {
		return ""
	}
	return strconv.FormatInt(100*part/whole, 10) + "%"
}

func (p *topPage) podRows(sample topSample) [][]string {
	used := func(m v1beta1.PodMetrics) (cpu, memory int64) {
		for _, c := range m.Containers {
			cpu += c.Usage.Cpu().MilliValue()
			memory += c.Usage.Memory().Value()
		}
		return cpu, memory
	}
	pods := slices.SortedFunc(slices.Values(sample.pods), func(a, b v1beta1.PodMetrics) int {
		cpuA, memoryA := used(a)
		cpuB, memoryB := used(b)
		if p.byMem {
			return cmp.Or(cmp.Compare(memoryB, memoryA), strings.Compare(a.Name, b.Name))
		}
		return cmp.Or(cmp.Compare(cpuB, cpuA), strings.Compare(a.Name, b.Name))
	})
	rows := [][]string{{"POD", "CPU", "MEMORY"}}
	for _, m := range pods {
		if name := m.Namespace + "/" + m.Name; strings.Contains(name, p.filter) {
			cpu, memory := used(m)
			rows = append(rows, []string{name, strconv.FormatInt(cpu, 10) + "m", forecast.Bytes(memory)})
		}
	}
	return rows
}

// actorRows sorts actors by their current delay, then by their slowest message.
func (p *topPage) actorRows(sample topSample) [][]string {
	score := func(a *messages.Actor) time.Duration { return a.Oldest.AsDuration() + a.HandlingFor.AsDuration() }
	actors := slices.SortedFunc(slices.Values(sample.actors), func(a, b *messages.Actor) int {
		return cmp.Or(cmp.Compare(score(b), score(a)), cmp.Compare(b.Slowest.AsDuration(), a.Slowest.AsDuration()), strings.Compare(a.Path, b.Path))
	})
	rows := [][]string{{"ACTOR", "STATE", "MAILBOX", "OLDEST", "RESTARTS", "SLOWEST"}}
	for _, a := range actors {
		if name := a.Node + ":" + a.Path; strings.Contains(name, p.filter) {
			rows = append(rows, []string{name, a.State, strconv.FormatInt(a.Mailbox, 10), formatProtoDuration(a.Oldest), strconv.FormatInt(a.Restarts, 10), slowestMessage(a)})
		}
	}
	return rows
}

func warningRows(sample topSample) [][]string {
	last := func(e *corev1.Event) time.Time {
		if e.LastTimestamp.IsZero() {
			return cmp.Or(e.EventTime.Time, e.CreationTimestamp.Time)
		}
		return e.LastTimestamp.Time
	}
	events := slices.SortedFunc(slices.Values(sample.events), func(a, b *corev1.Event) int { return last(b).Compare(last(a)) })
	rows := [][]string{{"WARNED", "OBJECT", "WHY"}}
	for _, e := range events {
		rows = append(rows, []string{
			duration.HumanDuration(sample.at.Sub(last(e))) + " ago", strings.ToLower(e.InvolvedObject.Kind) + "/" + e.InvolvedObject.Name,
			e.Reason + ": " + e.Message,
		})
	}
	return rows
}

// sampleNamespace is [topPage.sample] for a restricted user: the pods and warnings of one namespace.
func (p *topPage) sampleNamespace(ctx context.Context) (topSample, error) {
	sample := topSample{at: time.Now()}
	used, err := p.metrics.MetricsV1beta1().PodMetricses(p.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return sample, err
	}
	sample.pods = used.Items
	events, err := sdk.For[*corev1.Event](p.client).Namespace(p.namespace).List(ctx, metav1.ListOptions{FieldSelector: "type=" + corev1.EventTypeWarning})
	if err != nil {
		return sample, err
	}
	sample.events = events.Items
	return sample, nil
}
