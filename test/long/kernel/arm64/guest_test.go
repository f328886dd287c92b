//go:build kernel

package arm64

import (
	"flag"
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

var (
	root     = flag.String("root", "", "the directory that ./rootfs prints")
	pageSize = flag.Int("page-size", 0, "the page size of its kernel, in bytes")
)

var built = repo.Path("bin/kernel/arm64") // by ./run

const (
	shellPort = 2222 // of etc/systemd/system/shell.socket
	timeout   = 10 * time.Minute
)

// guest is the virtual machine.
type guest struct {
	addr   netip.Addr
	client *lab.Host // connects to its shell
}

// boot runs the guest on client's switch until the test ends. The releases are in /media.
func boot(t *testing.T, client *lab.Host) guest {
	network := client.Options.Switch
	g := guest{addr: network.Next(), client: client}
	network.AddTap("tap0")
	address := netip.PrefixFrom(g.addr, network.Prefix.Bits())
	vm := network.Command("./vm", *root, built+"/releases", t.TempDir(), built, address.String(), network.Addr().String())
	vm.Stderr = os.Stderr
	if err := vm.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() {
		_ = vm.Wait()
		close(exited)
	}()
	t.Cleanup(func() {
		_ = vm.Process.Kill()
		<-exited
	})
	lab.Eventually(t, timeout, "the guest boots", func() error {
		select {
		case <-exited:
			t.Fatalf("QEMU stopped: %v", vm.ProcessState)
		default:
		}
		_, err := g.try(t, "true")
		return err
	})
	return g
}

// try runs a shell script as root, and returns its standard output and error.
func (g guest) try(t *testing.T, script string) (string, error) {
	shell, err := g.client.Dial(t.Context(), "tcp", netip.AddrPortFrom(g.addr, shellPort).String())
	if err != nil {
		return "", err
	}
	defer shell.Close()
	if err := shell.SetDeadline(time.Now().Add(timeout)); err != nil {
		return "", err
	}
	if _, err := fmt.Fprintf(shell, "(set -e; %s) </dev/null; echo exit code $?; exit\n", script); err != nil {
		return "", err
	}
	response, err := io.ReadAll(shell)
	out, succeeded := strings.CutSuffix(string(response), "exit code 0\n")
	if !succeeded {
		return out, fmt.Errorf("%s failed in the guest (connection error: %v):\n%s", script, err, out)
	}
	return out, nil
}

// run is try for a script that must succeed.
func (g guest) run(t *testing.T, script string) string {
	t.Helper()
	out, err := g.try(t, script)
	if err != nil {
		t.Fatal(err)
	}
	return out
}
