// Package shim is Troupe's containerd shim. It runs containers with runc and is the
// parent of a pod's processes. It implements the part of containerd's Runtime v2
// protocol that Troupe uses, which excludes pause, checkpoint, statistics and OOM
// events.
//
// The shim exists to create and start a container with one runc invocation instead of
// two. As a result, a task has no process until it is started.
// docs/adr/0005-a-shim-of-our-own.md has the measurements.
package shim

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"path/filepath"

	"github.com/containerd/containerd/api/types"
	"google.golang.org/protobuf/proto"
)

// call is what containerd says on the command line.
type call struct {
	namespace string
	address   string // containerd's socket
	id        string // of a container
	bundle    string // its directory
}

// Run does what containerd asks for by args, and answers on out.
func Run(args []string, out io.Writer) error {
	var c call
	flags := flag.NewFlagSet("shim", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&c.namespace, "namespace", "", "")
	flags.StringVar(&c.address, "address", "", "")
	flags.StringVar(&c.id, "id", "", "")
	flags.StringVar(&c.bundle, "bundle", ".", "")
	flags.String("publish-binary", "", "")
	flags.Bool("debug", false, "")
	info := flags.Bool("info", false, "")
	err := flags.Parse(args)
	if *info {
		return answer(out, &types.RuntimeInfo{Name: "io.containerd.troupe.v2"})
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
	case "":
		return c.serve()
	default:
		return fmt.Errorf("unknown action %q: expected start or delete", action)
	}
}

func answer(out io.Writer, m proto.Message) error {
	text, err := proto.Marshal(m)
	if err == nil {
		_, err = out.Write(text)
	}
	return err
}
