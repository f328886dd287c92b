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
	return query("logs", "of", pod.String(), "container", container)
}

// logsCell links to the log of a container, or of the default container if it is empty.
func (p *Page) logsCell(o *corev1.Pod, container string) cell {
	if key := api.KeyOf(o); o.Spec.NodeName != "" && p.Hub.viewer.CanReadLogs(key) {
		return cell{Text: "Logs", Link: logsLink(key, container)}
	}
	return cell{}
}

func (p *Page) logs(r *http.Request) (view, error) {
	asked := r.URL.Query()
	key, ok := p.parseKey(asked.Get("of"))
	// The names become part of a request path.
	if !ok || key.Resource != podResource || len(validation.IsDNS1123Label(key.Namespace))+len(validation.IsDNS1123Subdomain(key.Name)) > 0 {
		return view{}, missing{fmt.Errorf("invalid pod reference %q: use pods/NAMESPACE/NAME", asked.Get("of"))}
	}
	if v := p.Hub.viewer; !v.CanReadLogs(key) {
		return view{}, forbidden{errors.New(status.Convert(v.Deny(fmt.Sprintf("get pods/log in the namespace %q", key.Namespace))).Message())}
	}
	ctx, cancel := context.WithTimeout(r.Context(), logTimeout)
	defer cancel()
	l := &logs{Pod: key, PodLink: linkTo(key), Previous: asked.Get("previous") != "", Search: asked.Get("q"), Tail: defaultLogLines, Choices: logLineChoices}
	if n, err := strconv.Atoi(asked.Get("lines")); err == nil && slices.Contains(logLineChoices, n) {
		l.Tail = n
	}
	var names []string
	o, exists := p.get(key).(*corev1.Pod)
	if exists {
		for _, c := range allContainers(o) {
			names = append(names, c.Name)
		}
		l.Container = cmp.Or(asked.Get("container"), defaultContainer(o))
	} else {
		text, err := p.PodLog(ctx, key, url.Values{"deleted": {"containers"}})
		if names = strings.Fields(text); err != nil || len(names) == 0 {
			return view{}, missing{fmt.Errorf("%s not found, and no log of a deleted pod is available", key)}
		}
		if len(names) > 1 {
			names = slices.Insert(names, 0, "") // only the API knows which is the default
		}
		l.Deleted, l.Container = true, cmp.Or(asked.Get("container"), names[0])
	}
	if !slices.Contains(names, l.Container) {
		return view{}, missing{fmt.Errorf("pod %s has no container %q: use one of %s", key.Name, l.Container, strings.TrimPrefix(strings.Join(names, ", "), ", "))}
	}
	for _, name := range names {
		l.Containers = append(l.Containers, menuEntry{cmp.Or(name, "(default)"), l.link(name, ""), name == l.Container})
	}
	l.Runs = []menuEntry{{"Current", l.link(l.Container, ""), !l.Previous}, {"Previous", l.link(l.Container, "yes"), l.Previous}}
	if exists && l.Previous && containerStatus(o, l.Container).LastTerminationState.Terminated == nil {
		l.Note = "This container has not been restarted, so it has no previous log."
	} else if err := l.read(ctx, p.PodLog); err != nil {
		l.Error = "Cannot read the log: " + err.Error()
	}
	return view{"logs", key.Name + " · Logs", l}, nil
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
	return query("logs", "of", l.Pod.String(), "container", container, "previous", previous, "lines", lines, "q", l.Search)
}

// read fills in Lines and Note.
func (l *logs) read(ctx context.Context, podLog PodLog) error {
	q := url.Values{"container": {l.Container}, "previous": {strconv.FormatBool(l.Previous)}, "timestamps": {"true"}, "limitBytes": {strconv.Itoa(maxLogBytes)}}
	if l.Deleted {
		q.Set("deleted", "true")
	}
	// limitBytes cuts off the newest lines, so a response that reaches it is repeated with fewer lines.
	text, tail := "", l.Tail
	for ; ; tail = max(1, tail/4) {
		q.Set("tailLines", strconv.Itoa(tail))
		var err error
		if text, err = podLog(ctx, l.Pod, q); err != nil {
			return err
		}
		if len(text) < maxLogBytes || tail == 1 {
			break
		}
	}
	search, total := words(l.Search), 0
	for raw := range strings.Lines(text) {
		total++
		if line := parseLogLine(raw); matches(search, line.Text) {
			line.Text = truncate(line.Text, maxLogLine)
			l.Lines = append(l.Lines, line)
		}
	}
	switch {
	case total == 0:
		l.Note = "The log is empty."
	case len(search) > 0:
		l.Note = fmt.Sprintf("%s of the last %s. Times are in UTC.", number(len(l.Lines)), count(total, "line"))
	case tail < l.Tail:
		l.Note = fmt.Sprintf("Only the last %s: a page holds at most %s. “troupe logs” prints the whole log.", count(total, "line"), size(maxLogBytes))
	case total >= tail:
		l.Note = fmt.Sprintf("The last %s. Times are in UTC. “troupe logs” prints the whole log.", count(total, "line"))
	default:
		l.Note = count(total, "line") + ". Times are in UTC."
	}
	return nil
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
