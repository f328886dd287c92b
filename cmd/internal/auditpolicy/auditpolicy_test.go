package auditpolicy

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apiserver/pkg/apis/audit"

	"github.com/troupe-sh/troupe/agent/config"
)

func TestAPolicyIsRead(t *testing.T) {
	file := filepath.Join(t.TempDir(), "policy.yaml")
	text := `apiVersion: audit.k8s.io/v1
kind: Policy
metadata: {name: ours}
omitStages: [RequestReceived]
rules:
- &quiet
  level: None
  userGroups: ["system:nodes"]
  omitManagedFields: true
- *quiet
- level: Request
  resources: [{group: "", resources: [pods/exec]}]
`
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := Load(file)
	if err != nil || len(p.Rules) != 3 || p.Rules[1].Level != audit.LevelNone || p.Rules[2].Resources[0].Resources[0] != "pods/exec" {
		t.Errorf("policy = %+v, %v; want the file's 3 rules", p, err)
	}
	if _, err := Load(file + "x"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing file: got %v, want ErrNotExist", err)
	}
}

// Each error starts with the file's name, "p", and the line, if there is one. head takes up the lines 1 and 2.
func TestPolicyErrorsHaveLineNumbers(t *testing.T) {
	const head = "apiVersion: audit.k8s.io/v1\nkind: Policy\n"
	for text, want := range map[string][]string{
		"": {"p: the file is empty: a policy needs at least one rule"},
		"rules: [{level: None}]": {
			"p: apiVersion: is missing", "p: kind: is missing",
		},
		"apiVersion: v1\nkind: Pod\nrules: [{level: None}]": {
			`p:1: apiVersion: "v1" must be audit.k8s.io/v1`, `p:2: kind: "Pod" must be Policy`,
		},
		head + "rules:\n- level: Some\n- levl: None\n- level: 3\n": {
			"p:5: rules[1].levl: unknown key: valid keys are level, users, userGroups, verbs, resources, namespaces, nonResourceURLs, omitStages, omitManagedFields",
			"p:6: rules[2].level: must be a string",
		},
		head + "rules:\n- level: Some\n- {}\n": {
			`p:4: rules[0].level: Unsupported value: "Some": supported values: "None", "Metadata", "Request", "RequestResponse"`,
			`p:5: rules[1].level: Required value`,
		},
		head + "rules:\n- level: None\n  users: me\n  omitManagedFields: 1\n  resources: [pods]\n": {
			"p:5: rules[0].users: must be a list", "p:6: rules[0].omitManagedFields: must be true or false",
			"p:7: rules[0].resources[0]: must be a mapping",
		},
		head + "rules:\n- level: None\n  resources:\n  - group: apps/v1\n": {
			`p:5: rules[0].resources.group: Invalid value: "apps/v1": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')`,
		},
		head + "rules: []\n": {"p:3: rules: is empty: nothing would be logged"},
		head + "rules: [\n":  {"p: invalid YAML: line 3: did not find expected node content"},
		"[]":                 {"p: must be a mapping"},
	} {
		_, err := parse("p", []byte(text))
		var all config.Problems
		if !errors.As(err, &all) {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if d := cmp.Diff(want, strings.Split(all.Error(), "\n")); d != "" {
			t.Errorf("%s\n%s", text, d)
		}
	}
}

// The file has 11 KB, but its 200 YAML aliases expand it to 2 MB. The limit is 1 MiB.
func TestAliasesCannotExceedTheSizeLimit(t *testing.T) {
	text := "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: None\n  users: [&u " + strings.Repeat("x", 10_000) + strings.Repeat(", *u", 200) + "]"
	if _, err := parse("f", []byte(text)); err == nil || !strings.Contains(err.Error(), "aliases") {
		t.Errorf("got %v, want an error about aliases", err)
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{"", "&a [*a]", "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- &r {level: Metadata, resources: [{group: '', resources: [pods]}]}\n- <<: *r"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if p, err := parse("f", text); (p == nil) == (err == nil) || err != nil && err.Error() == "" {
			t.Errorf("policy %v, error %q", p, err)
		}
	})
}
