// Package redact masks obvious credentials in configuration, so that a diagnosis can be shared. It goes by names
// and formats, so it is no substitute for authorization.
package redact

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
)

const (
	// secretWord ends the name of a setting that holds a credential, unlike PASSWORD_FILE or secretName.
	secretWord = `(?:passw(?:or)?d|passphrase|(?:\b|[_.-]|require|db|ssh)(?:pass|pwd?)|secret|token|credentials?|salt|(?:master|cli_)auth|authorization|` +
		`(?:api|app|access|secret|private|master|encryption|signing|license|auth)[_.-]?key(?:_base)?|(?-i:_KEYS?|Pass))`
	quoted = `"(?:[^"\\\n]|\\.)*"|'[^'\n]*'`
	word   = `(` + quoted + `|[^\s"';]+)`
)

var (
	secretName = lazy(`(?i)` + secretWord + `$`)
	// notSecret matches switches, references to variables or files, and what is already masked.
	notSecret = lazy(`^(?:(?i:true|false|yes|no|on|off|null|none|bearer|basic|authentication|authorization)|[01]|[{}\[\]|>-]*|\$[({]?[A-Za-z_][A-Z0-9_]*[)}]?|\$[({][\w.]+[)}]|\$\(cat|\$http_\w+|` +
		`/(?:run|var|etc|mnt|secrets?)/[\w./-]+|/[\w./-]+\.(?:key|pem)|(?:\w+ )?<masked(?s:.*))$`)
	// portAndPath matches a URL whose path has an @, so that its port looks like the start of a password.
	portAndPath = lazy(`^://[^:]+:\d{2,5}/[\w./-]*@$`)
	// proxyDirective matches web servers' directives that only look like a password.
	proxyDirective = lazy(`(?i)(?:proxy|cgi|uwsgi|grpc|memcached)_?pass\b`)
	// secretReference matches the annotations and Middleware fields that only name a Secret.
	secretReference = lazy(`ingress\.kubernetes\.io/[\w-]+$|\b(?:basic|digest)Auth\.secret$|\btls\.(?:ca|cert)Secret$`)
	// The path of a public webhook's URL is its credential.
	webhookName  = lazy(`(?i)webhook(?:_?ur[il])?$`)
	webhookPaths = []func() *regexp.Regexp{lazy(`^https://[^/\s]+/(\S{16,})`)}
	// colorCode can separate a credential from its name in a log.
	colorCode = lazy(`\x1b\[[0-9;]*[mK]`)

	// In each of the formats, the first group is the credential.
	formats = []func() *regexp.Regexp{
		lazy(`-----BEGIN [A-Z ]*PRIVATE KEY-----\s*((?s:.+?))\s*(?:-----END|$)`),
		lazy(`://[^\s:/@"']*:([^\s"',]+)@`),
		lazy(`\w:([^\s"']+)@(?:tcp|unix)\(`),
		lazy(`\b(?:Bearer|Basic) ([\w.+/=~-]{8,})`),
		lazy(`\b(eyJ[\w-]+\.[\w-]+\.[\w-]+|gh[pousr]_\w{20,}|glpat-[\w-]{20,}|xox[a-z]-[\w-]{10,}|sk[-_][\w-]{20,})`),
		lazy(`(?i)(?:--[\w.-]*` + secretWord + `|requirepass|identified by) +` + word),
		lazy(`(?i)password +('[^'\n]*')`), // SQL
		lazy(`(?i)<[\w.-]*` + secretWord + `>([^<\n]+)</`),
		lazy(`(?:hooks\.slack\.com/services|discord\.com/api/webhooks)/` + word),
		// As alternatives of one expression, these commands would take quadratic time.
		lazy(`\bredis-cli\b[^\n;|&]*? -a +` + word),
		lazy(`\b(?:mysql|mariadb)[\w-]*(?: [^\n;|&]*?)?? -p` + word),
		lazy(`\bcurl\b[^\n;|&]*? (?:-u|--user) +["']?[^\s:]+:` + word),
		// Python, Ruby and PHP print their maps in the first way, and Node.js in the second.
		lazy(`(?i)` + secretWord + `(?:': |["']? ?=> ?)(` + quoted + `)`),
		lazy(`(?im)(?:^|[{,]) +\w*` + secretWord + `: (` + quoted + `)`),
		lazy(`(?i)` + secretWord + `\] => ([^\r\n]+)`), // PHP's print_r, which does not quote
		// An app announces a generated password. An error message has a path before the colon, or several words after it.
		lazy(`(?im)(?:^|[ \t])\w*password: +([^\s"']{8,})[ \t\r]*$`),
		lazy(`(?i)` + secretWord + `(?:=|": ?)` + word),
	}
	// settings would also match a sentence such as "open /run/password: permission denied".
	settings = []func() *regexp.Regexp{
		lazy(`(?i)` + secretWord + `: *[|>][+-]?\n[ \t]+(.+)`),              // a YAML block
		lazy(`(?im)^[ \t]*[\w.-]*` + secretWord + `(?::| +=) +([^\s"'].*)`), // the rest of a line
		lazy(`(?i)` + secretWord + `["'\]]*(?:=|[ \t]*(?:=>|[:=])[ \t]+|["']:|', *)` + word),
		lazy(`(?im)^[ \t]*[\w.-]*` + secretWord + `[ \t]+` + word + `;?[ \t\r]*$`), // a directive
	}
)

// lazy compiles an expression on its first use, because most agents never need it.
func lazy(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}

// Masker replaces credentials with numbers, so that a reader can still tell which are equal. Its zero value is
// ready for use. A nil Masker omits the numbers.
type Masker struct {
	Unnumbered bool // omits the numbers too, but remembers the credentials for [Masker.Replacer]
	numbers    map[string]int
}

// Masked replaces a credential that has no number.
const Masked = "<masked>"

// Mask returns the replacement of a credential.
func (m *Masker) Mask(secret string) string {
	switch {
	case secret == "":
		return ""
	case m == nil:
		return Masked
	case m.numbers == nil:
		m.numbers = map[string]int{}
	}
	trimmed := strings.TrimRight(secret, " \r\n")
	if m.numbers[trimmed] == 0 {
		m.numbers[trimmed] = len(m.numbers) + 1
	}
	if m.Unnumbered {
		return Masked
	}
	if trimmed != secret {
		return fmt.Sprintf("<masked-%d, then white space>", m.numbers[trimmed])
	}
	return fmt.Sprintf("<masked-%d>", m.numbers[trimmed])
}

// Field returns the name of a nested field for [Masker.Value].
func Field(parent, key string) string { return ending(parent) + "." + key }

// ending returns the part of a name that can suggest a credential. It bounds the work for many values below a long key.
func ending(name string) string {
	const maxBytes = 100
	return name[max(len(name)-maxBytes, 0):]
}

// Value masks the value of a variable, flag or key: all of it if name suggests a credential, and otherwise like [Masker.Text].
func (m *Masker) Value(name, value string) string {
	name = ending(name)
	isCredential := secretName().MatchString(name) && !proxyDirective().MatchString(name) && !secretReference().MatchString(name)
	if isCredential && !notSecret().MatchString(value) {
		return m.Mask(value)
	}
	if webhookName().MatchString(name) {
		value = m.replace(webhookPaths, value)
	}
	return m.Text(value)
}

// Text masks the credentials in a URL, a script or a configuration file.
func (m *Masker) Text(text string) string {
	if !hasClue(text) {
		return text
	}
	return m.replace(settings, m.replace(formats, text))
}

// Prose masks the credentials in a log or an error message, and removes its colour codes.
func (m *Masker) Prose(text string) string {
	if strings.Contains(text, "\x1b") {
		text = colorCode().ReplaceAllString(text, "")
	}
	if !hasClue(text) {
		return text
	}
	return m.replace(formats, text)
}

// clues spare most text the slow expressions. Each match of formats and settings must contain one, in any case.
var clues = []string{
	"pass", "pw", "secret", "token", "credential", "salt", "auth", "key", "@", "bearer ", "basic ", "identified by", "hooks",
	"eyj", "ghp_", "gho_", "ghu_", "ghs_", "ghr_", "glpat-", "xox", "sk-", "sk_", " -a ", " -p", " -u ", " --user ",
}

func hasClue(text string) bool {
	text = strings.ToLower(text)
	return slices.ContainsFunc(clues, func(clue string) bool { return strings.Contains(text, clue) })
}

func (m *Masker) replace(formats []func() *regexp.Regexp, text string) string {
	for _, format := range formats {
		var b strings.Builder
		done := 0
		for _, match := range format().FindAllStringSubmatchIndex(text, -1) {
			start, end := match[2], match[3]
			if first := text[start]; end-start >= 2 && (first == '"' || first == '\'') {
				start, end = start+1, end-1
			}
			isAddress := proxyDirective().MatchString(text[match[0]:start]) || portAndPath().MatchString(text[match[0]:match[1]])
			if isAddress || notSecret().MatchString(text[start:end]) {
				continue
			}
			b.WriteString(text[done:start] + m.Mask(text[start:end]))
			done = end
		}
		text = b.String() + text[done:]
	}
	return text
}

// Arguments masks a command line, in which a credential can follow its flag.
func (m *Masker) Arguments(args []string) []string {
	masked := make([]string, len(args))
	for i, arg := range args {
		flag := ""
		if i > 0 && strings.HasPrefix(args[i-1], "-") && !strings.Contains(args[i-1], "=") && !strings.HasPrefix(arg, "--") {
			flag = args[i-1]
		}
		isMySQL := strings.Contains(args[0], "mysql") || strings.Contains(args[0], "mariadb")
		switch {
		case flag == "-a" && strings.HasSuffix(args[0], "redis-cli"):
			masked[i] = m.Value("password", arg)
		case isMySQL && strings.HasPrefix(arg, "-p"):
			masked[i] = "-p" + m.Value("password", arg[2:])
		default:
			masked[i] = m.Value(flag, arg)
		}
	}
	return masked
}
