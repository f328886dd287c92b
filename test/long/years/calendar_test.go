//go:build integration && long

package years

import "time"

// days is a period, or a date that counts from the cluster's creation.
type days int

const (
	month days = 30
	year  days = 365

	credentialLifetime = year
	credentialNotice   = month
	caLifetime         = 10 * year
	caNotice           = 3 * month
)

const day = 24 * time.Hour

// calendar maps dates to clock offsets.
type calendar struct {
	began time.Time // by the real clock
	today days
}

// midnight returns the start of a date. Date 0 is in the future, because containerd, which keeps the real time,
// would discard the leases of an agent whose clock is behind.
func (c *calendar) midnight(date days) time.Time {
	return c.began.UTC().Truncate(day).AddDate(0, 0, 2+int(date))
}

// offset returns the clock offset for a date. The test begins at 02:00, so that no daily schedule is due between
// two jumps.
func (c *calendar) offset(date days) time.Duration {
	return c.midnight(date).Add(2 * time.Hour).Sub(c.began)
}

func (c *calendar) isOn(date days, t time.Time) bool { return t.Truncate(day).Equal(c.midnight(date)) }

// setDate sets the clocks of all hosts.
func (c *cluster) setDate(date days) {
	c.today = date
	c.internet.setClockOffset(c.offset(date))
	c.spare.SetClockOffset(c.offset(date))
	for _, h := range c.nodes {
		h.SetClockOffset(c.offset(date))
	}
	c.logf("the cluster is %.1f years old", float64(date)/float64(year))
}

// runUntil advances the running cluster to a date. It stops on each day on which an expiry must be announced, and
// rolls out a new image at each stop.
func (c *cluster) runUntil(end days) {
	for c.today < end {
		credentialDue := c.credentialExpiry - credentialNotice
		caDue := c.caExpiry - caNotice
		c.setDate(min(end, credentialDue, caDue))
		c.awaitNodes()
		c.eventually("the user's credential works", c.useCredential)
		c.rollOutNewImage()
		checkSites(c)
		if c.today == credentialDue {
			c.replaceCredential(c.awaitAnnouncement("CredentialExpiring", c.credentialExpiry))
		}
		if c.today == caDue {
			c.replaceLocalCA(c.awaitAnnouncement("LocalCAExpiring", c.caExpiry))
			c.rotateCA(c.awaitAnnouncement("CAExpiring", c.caExpiry))
		}
	}
}
