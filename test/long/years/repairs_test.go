//go:build integration && long

package years

import (
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// awaitAnnouncement returns the text of the notification about an expiry on a date.
func (c *cluster) awaitAnnouncement(code string, expiry days) (text string) {
	c.eventually(code+" is announced", func() (err error) {
		text, err = c.internet.inbox.findProblem(code, c.midnight(expiry).Format(time.DateOnly))
		return err
	})
	return text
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

func (c *cluster) replaceLocalCA(advice string) {
	c.runAdvice(c.nodes[0], advice, "delete secret")
	c.copyLocalCA()
}

// rotateCA starts with the advised command, and continues as in docs/security/rotation.md.
func (c *cluster) rotateCA(advice string) {
	nextSteps := c.runAdvice(c.nodes[0], advice, "ca rotate")
	c.caExpiry = c.today + caLifetime
	must.Succeed(c.t, os.Remove(c.kubeconfig))
	c.createCredential()
	// A container's start time is that of a file, so even new pods would count as older than the rotation.
	c.runAdvice(c.nodes[0], nextSteps, "ca finish", "--withdraw-from-pods")
	c.copyLongLivedToken()
	checkTokens(c) // before the next jump renews them anyway
}
