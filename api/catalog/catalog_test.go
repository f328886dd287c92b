package catalog

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/messages"
)

// The catalog lists the codes with which "troupe why" explains an object's state. A variant refines a code.

// released.txt has the codes of f31f4b66, on which users' programs depend.
func TestReleasedCodesRemain(t *testing.T) {
	released, err := os.ReadFile("testdata/released.txt")
	if err != nil {
		t.Fatal(err)
	}
	for code := range strings.FieldsSeq(string(released)) {
		if _, known := Lookup(code); !known {
			t.Errorf("the code %s was removed or renamed", code)
		}
	}
}

func TestEntriesAreWellFormed(t *testing.T) {
	validCode := regexp.MustCompile(`^[A-Z][A-Za-z0-9]+$`)
	validStep := regexp.MustCompile(`^(([^{}]|\{(namespace|related|target)\})+\.)?$`)
	for _, e := range entries {
		if byCode[e.Code] != e {
			t.Errorf("%s is declared twice", e.Code)
		}
		if !validCode.MatchString(e.Code) || e.Meaning == "" || !validStep.MatchString(e.NextStep) {
			t.Errorf("got %+v, want a code in UpperCamelCase, a meaning, and only known placeholders", e)
		}
	}
	for v, step := range variantSteps {
		if !validStep.MatchString(step) {
			t.Errorf("%s: got %q, want sentences with only known placeholders", v, step)
		}
	}
}

// A suspicion is a finding that a working app can have too, so it is only a hint while the app serves. The variants
// PreviousRunActive and Unconfirmed make any code a suspicion. An unknown code is none.
func TestSuspicions(t *testing.T) {
	for _, c := range []struct {
		code    Code
		variant Variant
		want    bool
	}{
		{NameNotResolved, "", true},
		{RunMissed, PreviousRunActive, true},
		{NotListening, Unconfirmed, true},
		{RunMissed, "", false},
		{CertificateExpiresSoon, "", false},
		{VolumeNearlyFull, "", false},
		{BackupFailed, "", false},
		{"FromANewerNode", "", false},
	} {
		r := &messages.Reason{Code: c.code, Details: &messages.ReasonDetails{Variant: string(c.variant)}}
		if got := Of(r).Suspicion; got != c.want {
			t.Errorf("%s %s: Suspicion is %t, want %t", c.code, c.variant, got, c.want)
		}
	}
}

var update = flag.Bool("update", false, "regenerate docs/reference/codes.md")

func TestDocsMatchTheCatalog(t *testing.T) {
	const path = "../../docs/reference/codes.md"
	if *update {
		if err := os.WriteFile(path, []byte(page()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(page(), string(got)); d != "" {
		t.Errorf("docs/reference/codes.md is out of date: run make docs\n%s", d)
	}
}

const introduction = "# Codes of troupe why\n\n" +
	"These codes appear in `troupe why -o json`, notifications and `troupe_problems`. `make docs` generates this page from `api/catalog`.\n" + `
The tables give each code's own severity. A reason also inherits the severity of its causes, and a wait that lasts too long becomes an ERROR.
A *suspicion* is only INFO while the app works. See [What counts as working](../operate/health.md).
`

func page() string {
	var b strings.Builder
	b.WriteString(introduction)
	for _, s := range []section{general, workloads, pods, services, routes, requests, certificates, gateways, storage, nodes, cluster} {
		fmt.Fprintf(&b, "\n## %s\n\n| Code | Severity | Meaning |\n|---|---|---|\n", s)
		for _, e := range entries {
			if e.section == s {
				fmt.Fprintf(&b, "| `%s` | %s | %s |\n", e.Code, describeSeverity(e), e.Meaning)
			}
		}
	}
	return b.String()
}

func describeSeverity(e *Entry) string {
	text := e.Min.String()
	if e.Max != e.Min {
		text += " to " + e.Max.String()
	}
	if e.Suspicion {
		text += ", suspicion"
	}
	return strings.ReplaceAll(text, "SEVERITY_", "")
}
