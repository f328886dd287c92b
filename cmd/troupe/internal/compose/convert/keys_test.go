package convert

import (
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/schema"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// These tests check that no key of a Compose file is dropped silently. keyRules marks each key as
// translated, ignored (a warning) or rejected (an error).
//
// Each row converts the project "shop", whose service "web" has an image and the row's webKeys. Strings are YAML
// without the outer braces. want is a subset of the result: objects by KIND/NAME, web's pod and container, or the
// whole plan. In it, {} matches any mapping. wantWarnings and wantErrors are the beginnings of all messages.

// specifiedKeys returns the keys of compose-go's schema that have no keys below them.
func specifiedKeys() (keys []project.Key) {
	var all []string
	for _, attribute := range schema.AttributePaths() {
		all = append(all, strings.ReplaceAll(attribute.String(), ".[]", ""))
	}
	for _, key := range all {
		if !slices.ContainsFunc(all, func(other string) bool { return strings.HasPrefix(other, key+".") }) {
			keys = append(keys, strings.Split(key, "."))
		}
	}
	return keys
}

// This test fails when a new version of compose-go adds a key.
func TestEveryKeyOfTheSpecificationHasARule(t *testing.T) {
	keys, patterns := specifiedKeys(), keyPatterns()
	for _, key := range keys {
		covering := slices.DeleteFunc(slices.Clone(patterns), func(p keyPattern) bool { return !p.covers(key) })
		if len(covering) != 1 {
			t.Errorf("keyRules has %d rules for %v, want 1", len(covering), key)
		}
	}
	for _, pattern := range patterns {
		if !slices.ContainsFunc(keys, pattern.covers) {
			t.Errorf("keyRules lists %v, which is not in the specification", pattern.parts)
		}
	}
}

func TestUntranslatedKeysAreReported(t *testing.T) {
	examples{
		// Kubernetes has no equivalent of these keys. "ulimits" gets one warning for all keys below it.
		"nested keys and zero values": {
			webKeys:      `mem_swappiness: 0, ports: [{target: 80, name: http}], ulimits: {nofile: {soft: 1, hard: 2}}`,
			topLevelKeys: `networks: {default: {enable_ipv6: true}}`,
			wantWarnings: []string{`network "default": enable_ipv6: ignored`, "mem_swappiness: ignored", "ports.name: ignored", "ulimits: ignored"},
		},
		"all errors together": {
			webKeys:       `volumes: ["/var/run/docker.sock:/var/run/docker.sock"], use_api_socket: true`,
			otherServices: `my.db: {image: x, external_links: [other]}`,
			wantErrors:    []string{`service "my.db": external_links`, "use_api_socket", "volumes: /var/run/docker.sock: Troupe has no Docker API"},
		},
		"not in a disabled service": {
			otherServices: `debug: {image: x, profiles: [debug], external_links: [other]}`,
			want:          `Deployment/debug: absent`,
		},
	}.run(t)
}
