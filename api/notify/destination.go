// Package notify defines the destinations and the messages of "troupe notify".
package notify

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/internal/safetext"
)

// A destination is a Secret in kube-system with this type and this prefix in its name.
const (
	SecretType   corev1.SecretType = "troupe.sh/notification-destination"
	SecretPrefix string            = "troupe-notify-"
)

// The keys of a destination's Secret.
const (
	KeyURL          = "url"
	KeyToken        = "token"
	KeyFormat       = "format"
	KeyMinSeverity  = "min-severity"
	KeyDashboardURL = "dashboard-url"
	KeyInterval     = "interval"
	KeyTest         = "test" // a new value requests a test message
)

// The formats. A destination with the format Ping gets a periodic request instead of messages.
const (
	JSON    = "json"
	Slack   = "slack"
	Discord = "discord"
	Ntfy    = "ntfy"
	Ping    = "ping"
)

// Formats lists the formats.
var Formats = []string{JSON, Slack, Discord, Ntfy, Ping}

// The severities of problems.
const (
	Warning = "warning"
	Error   = "error"
)

const (
	minInterval     = 20 * time.Second
	maxDashboardURL = 200 // leaves space for the text in a Discord message
	maxTestID       = 64
)

// Destination is a receiver of notifications.
type Destination struct {
	Name         string
	URL, Token   string // secret
	Format       string
	MinSeverity  string
	DashboardURL string        // without /dashboard; empty: messages have no link
	Interval     time.Duration // between pings
	Test         string        // the ID of the last requested test
}

// Subject is how "troupe why --cluster" refers to a destination.
func Subject(name string) string { return "notification destination " + name }

// NewSecret returns the Secret of a destination, without the empty values.
func NewSecret(name string, values map[string]string) *corev1.Secret {
	s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: SecretPrefix + name}, Type: SecretType, Data: map[string][]byte{}}
	for key, value := range values {
		if value != "" {
			s.Data[key] = []byte(value)
		}
	}
	return s
}

// CheckName validates a destination's name. The error omits the name, which may be a misplaced URL.
func CheckName(name string) error {
	if len(validation.IsDNS1123Label(name)) > 0 {
		return errors.New("a destination's name must have at most 63 lowercase letters, digits and inner hyphens, such as ops")
	}
	return nil
}

// DestinationOf parses a Secret. It sets the fields even if it returns an error, which contains no value.
func DestinationOf(s *corev1.Secret) (Destination, error) {
	value := func(key string) string { return strings.TrimSpace(string(s.Data[key])) }
	name, prefixed := strings.CutPrefix(s.Name, SecretPrefix)
	interval, intervalErr := time.ParseDuration(cmp.Or(value(KeyInterval), "1m"))
	d := Destination{
		Name: name, URL: value(KeyURL), Token: value(KeyToken), Interval: interval, Test: safetext.Truncate(value(KeyTest), maxTestID),
		Format: cmp.Or(value(KeyFormat), JSON), MinSeverity: cmp.Or(value(KeyMinSeverity), Warning),
		DashboardURL: strings.TrimSuffix(strings.TrimRight(value(KeyDashboardURL), "/"), "/dashboard"),
	}
	switch {
	case !prefixed:
		return d, fmt.Errorf("the Secret's name must start with %s", SecretPrefix)
	case !isHTTP(d.URL):
		return d, errors.New("the URL must have the form https://HOST/PATH or http://HOST/PATH")
	case !hasValidPort(d.URL):
		return d, errors.New("the URL's port must be between 1 and 65535")
	case !isVisibleASCII(d.Token):
		return d, errors.New("the token must be one line of ASCII characters without spaces")
	case !slices.Contains(Formats, d.Format):
		return d, fmt.Errorf("format must be one of %s", strings.Join(Formats, ", "))
	case d.MinSeverity != Warning && d.MinSeverity != Error:
		return d, errors.New("min-severity must be warning or error")
	case d.DashboardURL != "" && (!isHTTP(d.DashboardURL) || len(d.DashboardURL) > maxDashboardURL || strings.ContainsAny(d.DashboardURL, "?#@<>|")):
		return d, fmt.Errorf("dashboard-url must have the form https://HOST[/PATH] and at most %d characters", maxDashboardURL)
	case !hasValidPort(d.DashboardURL):
		return d, errors.New("the port of dashboard-url must be between 1 and 65535")
	case intervalErr != nil || interval < minInterval:
		return d, fmt.Errorf("interval must be a duration of at least %s", minInterval)
	case d.Format != Ping && value(KeyInterval) != "":
		return d, errors.New("interval applies only to the format ping")
	case d.Format == Ping && (value(KeyMinSeverity) != "" || d.DashboardURL != ""):
		return d, errors.New("min-severity and dashboard-url do not apply to the format ping")
	}
	return d, CheckName(name)
}

func isHTTP(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Hostname() != "" && isVisibleASCII(text)
}

// hasValidPort reports whether a URL has a usable port or none. [url.Parse] accepts any digits.
func hasValidPort(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	port, err := strconv.ParseUint(cmp.Or(u.Port(), "443"), 10, 16)
	return err == nil && port > 0
}

func isVisibleASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}
