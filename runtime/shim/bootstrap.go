package shim

import (
	"cmp"
	"fmt"
	"io"

	bootstrap "github.com/containerd/containerd/api/runtime/bootstrap/v1"
	"google.golang.org/protobuf/proto"
)

// maxBootstrap is the largest bootstrap message that containerd's own shim reads.
const maxBootstrap = 10 << 20

// readBootstrap takes the start parameters from the message that containerd 2.3 and later write to
// standard input. Earlier versions write nothing or the runtime's options, and c keeps its flags.
func (c *invocation) readBootstrap(in io.Reader) error {
	input, err := io.ReadAll(io.LimitReader(in, maxBootstrap))
	if err != nil {
		return fmt.Errorf("read the bootstrap parameters: %w", err)
	}
	var p bootstrap.BootstrapParams
	// Runtime options decode without an error, but have no address.
	if proto.Unmarshal(input, &p) != nil || p.GetContainerdGrpcAddress() == "" {
		return nil
	}
	c.bootstrap = true
	c.id = p.GetInstanceID()
	c.namespace = p.GetNamespace()
	c.address = p.GetContainerdGrpcAddress()
	c.ttrpcAddress = cmp.Or(p.GetContainerdTtrpcAddress(), c.ttrpcAddress)
	return nil
}

// announce tells containerd where the shim listens, in the protocol of its request.
func (c invocation) announce(out io.Writer, address string) error {
	if c.bootstrap {
		const taskAPI = 2
		return writeResponse(out, &bootstrap.BootstrapResult{Version: taskAPI, Address: address, Protocol: "ttrpc"})
	}
	_, err := io.WriteString(out, address)
	return err
}
