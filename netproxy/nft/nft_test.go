//go:build integration

package nft_test

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/netproxy/suite"
)

// in runs a command in a namespace.
func in(ns netns.NsHandle, arg ...string) ([]byte, error) {
	return exec.Command("nsenter", append([]string{fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), int(ns))}, arg...)...).CombinedOutput()
}

func TestSuite(t *testing.T) {
	suite.Run(t, func(t *testing.T) suite.Subject {
		ns := suite.NewNS(t)
		run := func(t *testing.T, arg ...string) {
			t.Helper()
			if out, err := in(ns, arg...); err != nil {
				t.Fatalf("%v: %v: %s", arg, err, out)
			}
		}
		element := func(a ruleset.Addr, rest string) string { return fmt.Sprintf("{ %v . tcp . 80 %s }", a, rest) }
		return suite.Subject{
			Table:  nft.New(int(ns)),
			Remove: func(t *testing.T) { run(t, "nft", "delete", "table", "ip", nft.TableName) },
			RemoveOne: func(t *testing.T, a ruleset.Addr) {
				run(t, "nft", "delete", "element", "ip", nft.TableName, "services", element(a, ""))
			},
			Lead: func(t *testing.T, a ruleset.Addr, chain string) {
				run(t, "nft", "add", "element", "ip", nft.TableName, "services", element(a, ": goto "+chain))
			},
			Connect: func(t *testing.T, a ruleset.Addr) {
				run(t, "ip", "link", "set", "lo", "up")
				run(t, "ip", "route", "replace", "default", "dev", "lo")
				// Nobody answers, and a second try would be counted as well.
				_, _ = in(ns, "timeout", "0.3", "bash", "-c", fmt.Sprintf(": > /dev/tcp/%v/80", a))
			},
		}
	})
}
