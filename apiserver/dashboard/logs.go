package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/shorten"
)

const (
	defaultLogLines = 500
	maxLogBytes     = 1 << 20 // read for one page
	maxLogLine      = 4000    // bytes shown of one line
	logTimeout      = 5 * time.Second
)

// logLineChoices are the numbers of lines that a page can show, in increasing order.
var logLineChoices = []int{100, defaultLogLines, 2000}

// terminalCodes matches the escape sequences with which programs colour their output.
var terminalCodes = regexp.MustCompile(`\x1b\[[0-9;?]*[A-Za-z]`)

// logs is the page of the end of one container's log.
type logs struct {
	Pod        api.Key
	PodLink    string
	Container  string
	Previous   bool
	Deleted    bool
	Search     string
	Tail       int
	Choices    []int
	Containers []menuEntry
	Runs       []menuEntry
	Lines      []logLine
	Note       string
	Error      string
}

type logLine struct {
	Time time.Time // zero: the line has none
	Text string
}

func logsLink(pod api.Key, container string) string {
	return pageURL("logs", "of", pod.String(), "container", container)
}

// logsCell links to the log of a container, or of the default container if it is empty.
func (p *Page) logsCell(o *corev1.Pod, container string) cell {
	if key := api.KeyOf(o); o.Spec.NodeName != "" && p.Hub.viewer.CanReadLogs(key) {
		return cell{Text: "Logs", Link: logsLink(key, container)}
	}
	return cell{}
}

// logs builds the log page of the pod in the parameter "of", which may have been deleted.
func (p *Page) logs(r *http.Request) (view, error) {
	params := r.URL.Query()
	key, ok := p.parseKey(params.Get("of"))
	// The names become part of a request path.
	validNames := len(validation.IsDNS1123Label(key.Namespace)) == 0 && len(validation.IsDNS1123Subdomain(key.Name)) == 0
	if !ok || key.Resource != podResource || !validNames {
		return view{}, notFound{fmt.Errorf("invalid pod reference %q: use pods/NAMESPACE/NAME", params.Get("of"))}
	}
	if v := p.Hub.viewer; !v.CanReadLogs(key) {
		denial := v.Deny(fmt.Sprintf("get pods/log in the namespace %q", key.Namespace))
		return view{}, forbidden{errors.New(status.Convert(denial).Message())}
	}
	ctx, cancel := context.WithTimeout(r.Context(), logTimeout)
	defer cancel()
	page := &logs{Pod: key, PodLink: linkTo(key), Previous: params.Get("previous") != "", Search: params.Get("q"), Tail: defaultLogLines, Choices: logLineChoices}
	if n, err := strconv.Atoi(params.Get("lines")); err == nil && slices.Contains(logLineChoices, n) {
		page.Tail = n
	}
	var names []string
	o := journal.LookupOrSkip[*corev1.Pod](p.Hub, key)
	exists := o != nil
	if exists {
		for _, c := range allContainers(o) {
			names = append(names, c.Name)
		}
		page.Container = cmp.Or(params.Get("container"), defaultContainer(o))
	} else {
		// With this option the log subresource returns the names of a deleted pod's containers.
		text, err := p.PodLog(ctx, key, url.Values{"deleted": {"containers"}})
		names = strings.Fields(text)
		if err != nil || len(names) == 0 {
			return view{}, notFound{fmt.Errorf("%s not found, and no log of a deleted pod is available", key)}
		}
		if len(names) > 1 {
			names = slices.Insert(names, 0, "") // "" selects the default container, which only the API knows
		}
		page.Deleted = true
		page.Container = cmp.Or(params.Get("container"), names[0])
	}
	if !slices.Contains(names, page.Container) {
		choices := strings.TrimPrefix(strings.Join(names, ", "), ", ") // without the empty name
		return view{}, notFound{fmt.Errorf("pod %s has no container %q: use one of %s", key.Name, page.Container, choices)}
	}
	for _, name := range names {
		page.Containers = append(page.Containers, menuEntry{cmp.Or(name, "(default)"), page.link(name, ""), name == page.Container})
	}
	page.Runs = []menuEntry{{"Current", page.link(page.Container, ""), !page.Previous}, {"Previous", page.link(page.Container, "yes"), page.Previous}}
	if exists && o.Spec.NodeName == "" {
		page.Note = "This pod is not scheduled, so it has no log."
	} else if exists && page.Previous && containerStatus(o, page.Container).LastTerminationState.Terminated == nil {
		page.Note = "This container has not been restarted, so it has no previous log."
	} else if err := page.read(ctx, p.PodLog, masking.For(p.Hub.view, key)); err != nil {
		page.Error = "Cannot read the log: " + err.Error()
	}
	return view{"logs", key.Name + " · Logs", page}, nil
}

// defaultContainer prefers an init container that holds up the pod, and otherwise selects as kubectl does.
func defaultContainer(o *corev1.Pod) string {
	if o.Status.Phase == corev1.PodPending {
		for _, c := range o.Status.InitContainerStatuses {
			if !c.Ready {
				return c.Name
			}
		}
	}
	named := o.Annotations["kubectl.kubernetes.io/default-container"]
	if slices.ContainsFunc(o.Spec.Containers, func(c corev1.Container) bool { return c.Name == named }) {
		return named
	}
	return o.Spec.Containers[0].Name
}

func (l *logs) link(container, previous string) string {
	lines := ""
	if l.Tail != defaultLogLines {
		lines = strconv.Itoa(l.Tail)
	}
	return pageURL("logs", "of", l.Pod.String(), "container", container, "previous", previous, "lines", lines, "q", l.Search)
}

// read fills in Lines and Note.
func (l *logs) read(ctx context.Context, podLog PodLog, mask masking.Filter) error {
	q := url.Values{"container": {l.Container}, "previous": {strconv.FormatBool(l.Previous)}, "timestamps": {"true"}, "limitBytes": {strconv.Itoa(maxLogBytes)}}
	if l.Deleted {
		q.Set("deleted", "true")
	}
	// limitBytes cuts off the newest lines, so a response that reaches it is repeated with fewer lines.
	var text string
	tail := l.Tail
	for {
		q.Set("tailLines", strconv.Itoa(tail))
		var err error
		if text, err = podLog(ctx, l.Pod, q); err != nil {
			return err
		}
		if len(text) < maxLogBytes || tail == 1 {
			break
		}
		tail = max(1, tail/4)
	}
	lines := parseLog(text, mask)
	search, total := searchWords(l.Search), len(lines)
	for _, line := range lines {
		if matches(search, line.Text) {
			line.Text = truncate(line.Text, maxLogLine)
			l.Lines = append(l.Lines, line)
		}
	}
	switch {
	case total == 0:
		l.Note = "The log is empty."
	case len(search) > 0:
		l.Note = fmt.Sprintf("%s of the last %s. Times are in UTC.", formatInt(len(l.Lines)), countOf(total, "line"))
	case tail < l.Tail:
		l.Note = fmt.Sprintf("Only the last %s: a page holds at most %s. “troupe logs” prints the whole log.", countOf(total, "line"), formatBytes(maxLogBytes))
	case total >= tail:
		l.Note = fmt.Sprintf("The last %s. Times are in UTC. “troupe logs” prints the whole log.", countOf(total, "line"))
	default:
		l.Note = countOf(total, "line") + ". Times are in UTC."
	}
	return nil
}

// parseLog splits a log into lines, and masks its credentials.
func parseLog(log string, mask masking.Filter) (lines []logLine) {
	var texts []string
	for raw := range strings.Lines(log) {
		line := parseLogLine(raw)
		lines, texts = append(lines, line), append(texts, line.Text)
	}
	for i, masked := range mask.Lines(texts) {
		lines[i].Text = masked
	}
	return lines
}

func parseLogLine(raw string) logLine {
	line := logLine{Text: strings.TrimRight(raw, "\r\n")}
	stamp, text, _ := strings.Cut(line.Text, " ")
	if t, err := time.Parse(time.RFC3339Nano, stamp); err == nil {
		line = logLine{t.UTC(), text}
	}
	line.Text = terminalCodes.ReplaceAllString(line.Text, "")
	return line
}

func truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return shorten.Bytes(text, limit) + "… (truncated)"
}
