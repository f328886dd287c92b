package redact

import (
	"slices"
	"strings"
)

var (
	// doubtfulName has a hint of a credential anywhere, as in PASSWORD_DB.
	doubtfulName = lazy(`(?i)pass|pwd|secret|token|credential|salt|private|hook|(?:keys?|(?:\b|_)(?:pw|pin))(?:\b|_)|auth$`)
	// settingName ends with a word that names a setting.
	settingName = lazy(`(?i)(?:(?:host|server|addr|address|domain|endpoint|upstream|backend|broker|service|origin|proxy|port|url|uri|user|name|` +
		`database|schema|queue|bucket|region|level|mode|environment|profile|type|driver|engine|adapter|provider|connection|protocol|scheme|` +
		`format|charset|encoding|locale|language|zone|version|directory|path|file|timeout|interval|size|limit)s?|(?:\b|_)(?:db|dir|env|home|lang|log|root|tz))$`)
	settingValue = lazy(`^[\w.,:/*\[\] +-]*$`)
	// plainValue needs no telling name: it is a small number, a quantity, a path, an IP address, or a host and its port.
	plainValue  = lazy(`^(?:\d{1,5}|\d+(?i:ms|[smhd]|[kmg]i?b?)|/[a-z][\w./-]*|(?:\d+\.){3}\d+|[a-z\d.-]*:\d{2,5})$`)
	switchValue = lazy(`^(?i:true|false|yes|no|on|off|[01])$`)
	// urlParts matches a URL's scheme, user information, host and path, and query.
	urlParts = lazy(`^([\w+:.-]+://)(?:([^?]*)@)?([\w.,:/\[\]-]*)(?:\?(\S*))?$`)
	longWord = lazy(`[A-Za-z\d]{12,}`)
)

// Variable masks an environment variable of a Compose service, whose settings and credentials share one Secret.
// Unlike [Masker.Value], it masks whatever it does not recognize as a setting.
func (m *Masker) Variable(name, value string) string {
	name = ending(name)
	namesFile := strings.HasSuffix(name, "_FILE") && strings.HasPrefix(value, "/")
	if namesFile || switchValue().MatchString(value) {
		return value
	}
	if doubtfulName().MatchString(name) {
		return m.Mask(value)
	}
	if masked, ok := m.url(value); ok {
		return masked
	}
	isNamedSetting := settingName().MatchString(name) && settingValue().MatchString(value)
	if (isNamedSetting || plainValue().MatchString(value)) && !looksGenerated(value) {
		return m.Text(value)
	}
	return m.Mask(value)
}

// url masks the password and the doubtful parameters of a URL. It returns false for other text, and if the host or
// the path may be a credential.
func (m *Masker) url(text string) (masked string, ok bool) {
	const maxBytes = 2000
	if len(text) > maxBytes {
		return "", false
	}
	parts := urlParts().FindStringSubmatch(text)
	if parts == nil {
		return "", false
	}
	scheme, login, location, query := parts[1], parts[2], parts[3], parts[4]
	isAmbiguous := strings.Contains(query, "@") // the question mark can be part of a password
	if isAmbiguous || looksGenerated(location) {
		return "", false
	}
	masked = scheme
	if user, password, _ := strings.Cut(login, ":"); password != "" {
		masked += m.Variable("user", user) + ":" + m.Mask(password) + "@"
	} else if login != "" {
		masked += m.Mask(login) + "@" // it can be a token
	}
	masked += location
	if query == "" {
		return masked, true
	}
	parameters := strings.Split(query, "&")
	for i, parameter := range parameters {
		if name, value, _ := strings.Cut(parameter, "="); value != "" && !looksGenerated(name) {
			parameters[i] = name + "=" + m.Variable(name, value)
		} else {
			parameters[i] = m.Mask(parameter)
		}
	}
	return masked + "?" + strings.Join(parameters, "&"), true
}

// looksGenerated reports whether text has a long word that a person would not have chosen.
func looksGenerated(text string) bool {
	const longestName = 20
	return slices.ContainsFunc(longWord().FindAllString(text, -1), func(word string) bool {
		hasInnerCapital := word[1:] != strings.ToLower(word[1:])
		return len(word) > longestName || hasInnerCapital || strings.ContainsAny(word, "0123456789")
	})
}
