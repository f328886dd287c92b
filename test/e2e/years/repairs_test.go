//go:build integration && long

package years

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// awaitAnnouncement waits until the cluster has a problem that is also open at the webhook, and returns the
// notification's text. Years pass faster than an incident is resolved, so one can cover consecutive expiries.
func (c *cluster) awaitAnnouncement(code string) (text string) {
	c.eventually(code+" is announced", func() error {
		reason, err := c.sdk.WhyCluster(e2e.RequestContext(c.t))
		if err != nil {
			return err
		}
		if !hasWarning(reason, code) {
			return fmt.Errorf("the cluster has no such warning: %v", reason)
		}
		text, err = c.internet.inbox.openProblem(code)
		return err
	})
	return text
}

func hasWarning(r *messages.Reason, code string) bool {
	if r.GetCode() == code && r.GetSeverity() == messages.Severity_SEVERITY_WARNING {
		return true
	}
	return slices.ContainsFunc(r.GetCauses(), func(cause *messages.Reason) bool { return hasWarning(cause, code) })
}

// runAdvice runs the troupe command that a text names, with the text's arguments and further flags. It returns its output.
func (c *cluster) runAdvice(h *lab.Host, text, subcommand string, flags ...string) string {
	c.t.Helper()
	command := regexp.MustCompile(`troupe ` + subcommand + `[^"\\\n]*`).FindString(text)
	if command == "" {
		c.t.Fatalf("want the advice to run \"troupe %s\", got: %s", subcommand, text)
	}
	c.logf("as advised, on %s: %s", h.Name, command)
	args := strings.Fields(strings.Replace(command, "FILE", c.kubeconfig, 1))[1:]
	return must.Get(run(h, append(args, flags...)...))(c.t)
}

func (c *cluster) replaceCredential(advice string) {
	must.Succeed(c.t, os.Remove(c.kubeconfig))
	c.runAdvice(c.nodes[0], advice, "credential create")
	c.credentialExpiry = c.today + credentialLifetime
}

func (c *cluster) replaceExpiredCredential() {
	err := c.useCredential()
	if err == nil {
		c.t.Fatal("an expired credential works")
	}
	c.replaceCredential(err.Error())
}

// rotateCA starts with the advised command, and continues as in docs/security/rotation.md.
func (c *cluster) rotateCA(advice string) {
	nextSteps := c.runAdvice(c.nodes[0], advice, "ca rotate")
	c.caExpiry = c.today + caLifetime
	must.Succeed(c.t, os.Remove(c.kubeconfig))
	c.createCredential()
	c.troupe("rollout", "restart", "deployment/web")
	c.troupe("rollout", "status", "deployment/web")
	c.rollOutNewImage()
	c.runAdvice(c.nodes[0], nextSteps, "ca finish")
	c.copyLongLivedToken()
}
