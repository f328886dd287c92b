package shim

import (
	"bytes"
	"testing"

	bootstrap "github.com/containerd/containerd/api/runtime/bootstrap/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// containerd starts a shim with flags and expects its address as text, or, in newer versions, exchanges protobuf
// bootstrap messages over stdin and stdout. The shim must respond in the protocol that it was started with.
func TestBothStartProtocols(t *testing.T) {
	flags := invocation{namespace: "ns", id: "c1", address: "/run/c.sock", ttrpcAddress: "/run/c.ttrpc"}
	params := &bootstrap.BootstrapParams{Namespace: "ns", InstanceID: "c1", ContainerdGrpcAddress: "/run/c.sock", ContainerdTtrpcAddress: "/run/c.ttrpc"}
	for name, test := range map[string]struct {
		flags     invocation
		stdin     proto.Message
		bootstrap bool
	}{
		"flags":                     {flags: flags},
		"flags and runtime options": {flags: flags, stdin: &anypb.Any{TypeUrl: "containerd.runc.v1.Options", Value: []byte("x")}},
		"flags and bootstrap":       {flags: flags, stdin: params, bootstrap: true},
		"bootstrap alone":           {stdin: params, bootstrap: true},
	} {
		t.Run(name, func(t *testing.T) {
			stdin, err := proto.Marshal(test.stdin)
			if err != nil {
				t.Fatal(err)
			}
			got, want := test.flags, flags
			want.bootstrap = test.bootstrap
			if err := got.readBootstrap(bytes.NewReader(stdin)); err != nil || got != want {
				t.Fatalf("unexpected start parameters %+v, %v", got, err)
			}
			var out bytes.Buffer
			if err := got.announce(&out, "unix:///s"); err != nil {
				t.Fatal(err)
			}
			// Version is the version of containerd's task API that the shim serves.
			var result bootstrap.BootstrapResult
			switch {
			case !test.bootstrap && out.String() == "unix:///s":
			case test.bootstrap && proto.Unmarshal(out.Bytes(), &result) == nil &&
				proto.Equal(&result, &bootstrap.BootstrapResult{Version: 2, Address: "unix:///s", Protocol: "ttrpc"}):
			default:
				t.Errorf("response %q; want the address in the caller's protocol", out.Bytes())
			}
		})
	}
}
