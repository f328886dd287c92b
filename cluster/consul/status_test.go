package consul

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

// A failure at startup is reported immediately. Once Consul has worked, only an outage that lasts toleratedOutage (5
// seconds) is, so that a quick restart of Consul raises no alarm. The provider is never started: recordResult injects
// the results of its two request loops, registering and watching, and recordListed marks Consul as having worked.
func TestCheckReportsFirstAndLastingFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := New(Config{Name: "x", Address: "127.0.0.1:1", Self: registration(1).Member, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		p.view = newView(registration(1), ttl, nil)
		expect := func(when string, want error) {
			t.Helper()
			if got := p.Check(t.Context()); !errors.Is(got, want) {
				t.Errorf("%s: Check returned %v, want %v", when, got, want)
			}
		}
		refused := errors.New("refused")
		time.AfterFunc(time.Second, func() { p.recordResult(registering, refused) })
		expect("while the first request is in flight", refused)
		began := time.Now()
		time.Sleep(time.Minute)
		p.recordResult(registering, refused)
		if got := p.FailingSince(); !got.Equal(began) {
			t.Errorf("FailingSince returned %v, want the time of the first failure, %v", got, began)
		}

		p.recordResult(registering, nil)
		p.recordListed()
		time.Sleep(time.Hour)
		p.recordResult(watching, refused)
		expect("at the start of an outage", nil)
		time.Sleep(toleratedOutage)
		p.recordResult(watching, refused)
		expect("during a lasting outage", refused)
		p.recordResult(watching, nil)
		expect("after the outage", nil)
	})
}
