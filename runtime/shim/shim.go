// Package shim is Troupe's containerd shim. It runs containers with runc and is the
// parent of a pod's processes. It implements the part of containerd's Runtime v2
// protocol that Troupe uses, which excludes pause, checkpoint, statistics and OOM
// events.
//
// The shim exists to create and start a container with one runc invocation instead of
// two. As a result, a task has no process until it is started.
// docs/internals/adr/0005-a-shim-of-our-own.md gives the reasons.
package shim

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/api/types"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/runtime/internal/shimprobe"
)

// invocation holds the parameters with which containerd ran the shim.
type invocation struct {
	namespace    string
	address      string // containerd's gRPC socket
	ttrpcAddress string // containerd's socket for events
	id           string // of a container
	bundle       string // its directory
	bootstrap    bool   // containerd uses the bootstrap protocol
}

// ttrpcAddressEnv is the environment variable with [invocation.ttrpcAddress].
const ttrpcAddressEnv = "TTRPC_ADDRESS"

// Run performs the action that containerd requests with args and standard input, and writes the response to out.
// The agent has one action of its own, which runs an exec probe.
func Run(args []string, out io.Writer) error {
	unix.Umask(0o022) // the processes that runc executes in a container inherit it
	return run(args, os.Stdin, out)
}

func run(args []string, in io.Reader, out io.Writer) error {
	if len(args) == 1 && args[0] == shimprobe.Action {
		return serveProbe(in)
	}
	c := invocation{ttrpcAddress: os.Getenv(ttrpcAddressEnv)}
	flags := flag.NewFlagSet("shim", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&c.namespace, "namespace", "", "")
	flags.StringVar(&c.address, "address", "", "")
	flags.StringVar(&c.id, "id", "", "")
	flags.StringVar(&c.bundle, "bundle", ".", "")
	flags.String("publish-binary", "", "") // accepted and ignored
	flags.Bool("debug", false, "")         // likewise
	info := flags.Bool("info", false, "")
	err := flags.Parse(args)
	if *info {
		return writeResponse(out, &types.RuntimeInfo{Name: "io.containerd.troupe.v2"})
	}
	if err == nil && flags.Arg(0) == "start" {
		err = c.readBootstrap(in)
	}
	if err != nil || c.namespace == "" || c.address == "" || c.id == "" {
		return errors.Join(err, errors.New(`this program is meant to be started by containerd, with -namespace, -address and -id: see "troupe up --help"`))
	}
	if c.bundle, err = filepath.Abs(c.bundle); err != nil {
		return err
	}
	switch action := flags.Arg(0); action {
	case "start":
		return c.start(out)
	case "delete":
		return c.delete(out)
	case "": // the server that "start" spawns
		return c.serve()
	default:
		return fmt.Errorf("unknown action %q: expected start or delete", action)
	}
}

func writeResponse(out io.Writer, m proto.Message) error {
	text, err := proto.Marshal(m)
	if err == nil {
		_, err = out.Write(text)
	}
	return err
}
