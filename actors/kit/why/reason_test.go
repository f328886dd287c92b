package why

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/messages"
)

// A Reason is one statement in the output of "troupe why". Stuck, Waiting and Silent create one with a code from the
// catalog. Warn and Hint request a severity, and As sets the variant.

// Where the catalog fixes a code's severity, the constructor cannot change it. Other codes keep the requested one. The
// catalog (api/catalog) fixes NodeCordoned as INFO, BackupFailed as WARNING and VolumeFull as ERROR. Otherwise Stuck
// requests ERROR, Warn WARNING and Hint INFO. Silent requests WARNING. NoLeader allows WARNING or ERROR, and
// ProbeFailed any severity.
func TestTheCatalogDecidesTheSeverity(t *testing.T) {
	for want, reasons := range map[messages.Severity][]*messages.Reason{
		messages.Severity_SEVERITY_INFO:    {Warn(Stuck(catalog.NodeCordoned, "x")), Hint(Stuck(catalog.ProbeFailed, "x"))},
		messages.Severity_SEVERITY_WARNING: {Waiting(catalog.BackupFailed, "x"), Stuck(catalog.BackupFailed, "x"), Silent(catalog.NoLeader, "x")},
		messages.Severity_SEVERITY_ERROR:   {Hint(Waiting(catalog.VolumeFull, "x")), Stuck(catalog.ProbeFailed, "x"), Stuck("FromANewerNode", "x")},
	} {
		for _, r := range reasons {
			if r.Severity != want {
				t.Errorf("got %v, want %s", r, want)
			}
		}
	}
}

// NextStep is the advice for the user. It is empty unless the code has some, and the objects that it names are known. A
// variant distinguishes the causes of one code. An unknown variant keeps the code's advice, and Explained suppresses
// it. The last two errors carry no reference to their Secret.
func TestNextStepIsSpecificOrAbsent(t *testing.T) {
	crash := func() *messages.Reason { return OfContainer("app", Stuck(catalog.CrashLoopBackOff, "x")) }
	mount := func(err error) *messages.Reason {
		return FromError(errors.Join(fmt.Errorf("volume a: %w", err)), "shop", Stuck(catalog.FailedMount, "x"))
	}
	_, noSecret := api.Sources{}.Secret("db")
	for _, c := range []struct {
		cause *messages.Reason
		want  string
	}{
		{crash(), `"troupe logs web -n shop -c app --previous"`},
		{Of("container app", Stuck(catalog.CrashLoopBackOff, "from an older node")), "-c app"},
		{As("FromANewerNode", crash()), "troupe logs"},
		{As(catalog.OutOfMemory, crash()), "memory limit"},
		{As(catalog.Explained, crash()), ""},
		{mount(noSecret), "Create db in the namespace shop"},
		{mount(catalog.MissingKey.WrapFor(api.Secrets, "db", errors.New("x"))), "Add the key to db"},
		{mount(catalog.MissingKey.Wrap(errors.New("x"))), ""},
		{mount(errors.New(noSecret.Error())), ""},
	} {
		got := NextStep(c.cause, api.Key{Resource: "pods", Namespace: "shop", Name: "web"})
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%v: got %q, want %q", c.cause, got, c.want)
		}
	}
}
