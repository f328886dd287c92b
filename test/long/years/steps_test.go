//go:build integration && long

package years

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// step is a period of the cluster's life. It lasts at least a day, so that all schedules are due, and does not
// depend on the steps before it.
type step struct {
	name                    string
	run                     func(*cluster)
	startsOnPreviousRelease bool // only for the first step
}

var steps = []step{
	{name: "first-upgrade", run: firstUpgrade, startsOnPreviousRelease: true},
	{name: "first-year", run: firstYear},
	{name: "six-months-off", run: sixMonthsOff},
	{name: "clock-behind", run: bootWithClockBehind},
	{name: "clock-ahead", run: bootWithClockAhead},
	{name: "sixth-year", run: sixthYear},
	{name: "eleventh-year", run: eleventhYear},
	{name: "ten-years-off", run: tenYearsOff},
}

func firstUpgrade(c *cluster) {
	c.upgrade("2.0.0")
	c.runUntil(c.today + 2*month)
}

// firstYear outlasts the user's first credential, and a ServiceAccount's token with the same expiry.
func firstYear(c *cluster) {
	expiry := c.credentialExpiry
	bundle := c.troupe("get", "configmap", "kube-root-ca.crt", "-o", `jsonpath={.data.ca\.crt}`)
	old := c.troupe("create", "token", "ci", fmt.Sprintf("--duration=%dh", 24*(expiry-c.today)))
	c.runUntil(expiry - credentialNotice)
	must.Succeed(c.t, c.useToken(old, bundle))
	replacement := c.runAdvice(c.nodes[0], c.awaitAnnouncement("TokenExpiring", expiry), "create token")
	c.runUntil(expiry + 1)
	must.Succeed(c.t, c.useToken(replacement, bundle))
	if err := c.useToken(old, bundle); err == nil || !strings.Contains(err.Error(), "troupe create token") {
		c.t.Errorf("want an error that names the command for a new token, got: %v", err)
	}
}

// sixMonthsOff outlasts the certificates of the nodes and the site. The user's credential expires too, before it
// could be announced.
func sixMonthsOff(c *cluster) {
	c.runUntil(c.credentialExpiry - 2*month)
	powerOff(c.nodes)
	c.setDate(c.today + year/2)
	must.Succeed(c.t, c.boot(c.nodes, bootTimeout)...)
	c.awaitNodes()
	c.replaceExpiredCredential()
}

// bootWithClockBehind boots a server and the worker like hosts without a real-time clock, at a date before the
// cluster's creation.
func bootWithClockBehind(c *cluster) {
	hosts := []*lab.Host{c.nodes[1], c.worker()}
	powerOff(hosts)
	for _, h := range hosts {
		h.SetClockOffset(0)
	}
	for i, err := range c.boot(hosts, failingBootTimeout) {
		message, _, _ := strings.Cut(fmt.Sprint(err), "the last lines of") // any log can mention a clock
		if !strings.Contains(message, "clock") {
			c.t.Errorf("want an error about the clock of %s, got: %v", hosts[i].Name, err)
		}
	}
	for _, h := range hosts {
		e2e.WaitOutput(c.t, c.nodes[0], "ClockSkew", "why", "node", h.Name, "-o", "json")
		c.eventually("doctor finds the wrong clock of "+h.Name, func() error {
			out, stderr, _ := h.TryTroupe("", append([]string{"doctor"}, h.DirFlags()...)...)
			if !regexp.MustCompile("node " + h.Name + " has a clock that is .* behind .* set the clock").MatchString(out) {
				return errors.New(out + stderr)
			}
			return nil
		})
	}
	c.runUntil(c.today + 1) // corrects the clocks, and restarts nothing
}

// bootWithClockAhead lets all nodes issue certificates and run schedules months early, as after a wrong response
// from their time server.
func bootWithClockAhead(c *cluster) {
	wrongDate := c.credentialExpiry + 1
	powerOff(c.nodes)
	for _, h := range c.nodes {
		h.SetClockOffset(c.offset(wrongDate))
	}
	must.Succeed(c.t, c.boot(c.nodes, bootTimeout)...)
	c.eventually("the CronJob runs by the wrong clock", func() error { return c.cronJobRanOn(wrongDate) })
	c.awaitAnnouncement("CredentialExpired", c.credentialExpiry)
	c.runUntil(c.today + 1)
	// A false alarm that stayed open would suppress the announcement of the real expiry.
	const resolveDelay = 2 * time.Minute // for which a problem must be absent
	lab.Eventually(c.t, resolveDelay+e2e.Timeout, "all notifications are resolved", c.internet.inbox.checkAllResolved)
}

func sixthYear(c *cluster) {
	c.runUntil(6 * year)
	c.upgrade("3.0.0")
}

// eleventhYear outlasts the first CA, and ends with a mistake that a state backup undoes.
func eleventhYear(c *cluster) {
	const leapDays = 3
	c.runUntil(11*year + leapDays)
	id := c.awaitStateBackup()
	c.troupe("delete", "ingress", "shop")
	c.logf("restore the state")
	c.leader().Troupe("snapshot", "restore-from", "default", "--backup", id)
	c.awaitNodes()
}

// tenYearsOff lets the CAs expire while nothing can announce it. It must be the last step.
func tenYearsOff(c *cluster) {
	powerOff(c.nodes)
	c.setDate(c.today + caLifetime + month)
	for i, err := range c.boot(c.servers(), bootTimeout) {
		h := c.nodes[i]
		if err == nil {
			c.t.Fatalf("%s has started with an expired CA", h.Name)
		}
		c.runAdvice(h, err.Error(), "ca renew")
	}
	must.Succeed(c.t, c.boot(c.nodes, bootTimeout)...)
	c.awaitNodes()
	c.replaceExpiredCredential()
	c.replaceLocalCA(c.troupe("why", "--cluster", "-o", "json"))
}
