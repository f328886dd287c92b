package credentialprovider

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

const (
	redacted      = "[redacted]"
	maxStderr     = 300 // characters of a plugin's message
	minSecretSize = 4   // a shorter value would match ordinary words
)

// runFailure matches the error of kubelet's credential provider library for a failed plugin. Its groups are the
// cause and the plugin's standard error.
var runFailure = regexp.MustCompile(`(?s)error execing credential provider plugin \S+ for image \S+: (exit status \d+|signal: [^:]+|fork/exec \S+ [^:]+): (.*)`)

// sanitizeError turns the library's error into one that pods' owners may read. It never includes the
// plugin's standard output, parts of which the library quotes.
func sanitizeError(message string, secrets []string) error {
	if m := runFailure.FindStringSubmatch(message); m != nil {
		cause, stderr := m[1], m[2]
		lines := strings.Split(strings.TrimSpace(redact(stderr, secrets)), "\n")
		if last := printable(lines[len(lines)-1]); last != "" {
			return fmt.Errorf("failed (%s): %s", cause, last)
		}
		return fmt.Errorf("failed (%s)", cause)
	}
	switch {
	case message == TooMuchOutput:
		return errors.New(TooMuchOutput)
	case strings.Contains(message, "plugin binary"):
		return errors.New("is missing from the plugin directory, or is not executable")
	case strings.Contains(message, "did not match expected apiVersion"):
		return errors.New("printed a response without the apiVersion of its configuration")
	case strings.Contains(message, "valid cacheKeyType"):
		return errors.New("printed a response without a valid cacheKeyType")
	}
	return errors.New("did not print a valid CredentialProviderResponse")
}

const secretName = `(?i:passw(?:or)?d|secret|token|key|credential|signature|authorization)[\w-]*`

// labelledSecrets match a label in their first group, and then a secret. redact keeps only the groups.
var labelledSecrets = []*regexp.Regexp{
	regexp.MustCompile(`((?i:bearer|basic) +)[\w+/=.~-]{8,}`),
	regexp.MustCompile(`(` + secretName + `(?:["']? *= *|["'] *: *))(?:"[^"]*"|'[^']*'|\S+)`),
	regexp.MustCompile(`(?m)(` + secretName + `: *)(?:\S*[^\sa-zA-Z:,]\S*|\S+$)`), // spares "cannot get token: access denied"
	regexp.MustCompile(`(://)[^/@\s]+(@)`),                                        // the user and password in a URL
}

var longWord = regexp.MustCompile(`[\w+/=-]{20,}`)

// redact removes the known secrets from text, and whatever looks like another one.
func redact(text string, secrets []string) string {
	secrets = slices.Clone(secrets)
	for _, s := range secrets {
		if _, value, ok := strings.Cut(s, "="); ok { // of a flag
			secrets = append(secrets, value)
		}
	}
	// Longest first, because one secret may contain another.
	slices.SortFunc(secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	for _, s := range secrets {
		if len(s) >= minSecretSize {
			text = strings.ReplaceAll(text, s, redacted)
		}
	}
	for _, pattern := range labelledSecrets {
		text = pattern.ReplaceAllString(text, "${1}"+redacted+"${2}")
	}
	return longWord.ReplaceAllStringFunc(text, func(word string) string {
		if strings.ContainsFunc(word, unicode.IsDigit) { // spares names such as AccessDeniedException
			return redacted
		}
		return word
	})
}

func printable(line string) string {
	text := slices.DeleteFunc([]rune(line), func(r rune) bool { return !unicode.IsPrint(r) })
	if len(text) > maxStderr {
		return string(text[:maxStderr]) + "…"
	}
	return string(text)
}
