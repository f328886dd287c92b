package convert

import (
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
	"github.com/troupe-sh/troupe/internal/spelling"
)

// keyPattern is one key of a [keyRule].
type keyPattern struct {
	keyRule
	parts []string
}

func keyPatterns() (patterns []keyPattern) {
	for _, rule := range keyRules {
		for parent := range strings.SplitSeq(rule.parents, " ") {
			for key := range strings.FieldsSeq(rule.keys) {
				patterns = append(patterns, keyPattern{rule, strings.Split(strings.TrimPrefix(parent+"."+key, "."), ".")})
			}
		}
	}
	return patterns
}

// covers reports whether key is the pattern's key or is below it.
func (p keyPattern) covers(key project.Key) bool {
	matches := func(pattern, part string) bool { return pattern == "*" || pattern == part }
	return len(key) >= len(p.parts) && slices.EqualFunc(p.parts, key[:len(p.parts)], matches)
}

// checkKeys reports the keys that are not translated.
func (c *converter) checkKeys() {
	patterns := keyPatterns()
	for _, key := range c.project.Keys {
		if len(key) > 1 && key[0] == "services" {
			if _, enabled := c.project.Services[key[1]]; !enabled {
				continue
			}
		}
		c.checkExtensionKey(key)
		i := slices.IndexFunc(patterns, func(p keyPattern) bool { return p.covers(key) })
		if i < 0 {
			continue // an extension, or an element without keys
		}
		switch report, name := c.locate(key[:len(patterns[i].parts)]); patterns[i].treatment {
		case ignored:
			report.warnf(name, "ignored; %s", patterns[i].message)
		case rejected:
			report.failf(name, "%s", patterns[i].message)
		}
	}
}

// checkExtensionKey reports a misspelled or misplaced x-troupe, which the schema accepts like any other extension.
func (c *converter) checkExtensionKey(key project.Key) {
	i := slices.IndexFunc(key, func(part string) bool { return strings.HasPrefix(part, "x-") })
	if i < 0 || spelling.Distance(strings.ToLower(key[i]), extensionKey, 2) > 1 {
		return
	}
	onServiceOrVolume := i == 2 && (key[0] == "services" || key[0] == "volumes")
	onMount := i == 3 && key[0] == "services" && key[2] == "volumes"
	switch report, name := c.locate(key[:i+1]); {
	case key[i] != extensionKey:
		report.failf(name, "unknown key; did you mean %s?", extensionKey)
	case i > 0 && !onServiceOrVolume && !onMount:
		report.failf(name, "has no effect here; move it to a service, a bind mount, a top-level volume or the top level")
	}
}

// locate splits a key into its subject, such as a service, and the remainder.
func (c *converter) locate(key project.Key) (reporter, string) {
	if len(key) < 3 {
		return c.about("", ""), strings.Join(key, ".")
	}
	return c.about(strings.TrimSuffix(key[0], "s"), key[1]), strings.Join(key[2:], ".")
}
