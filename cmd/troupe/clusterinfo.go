package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	"k8s.io/kubectl/pkg/cmd/clusterinfo"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

// newClusterInfo stands for kubectl's, which lists services first of all and
// knows the agent by a URL that leads nowhere. Its dump is kubectl's own.
func newClusterInfo(a *agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster-info",
		Short: "Print the address of the API server",
		Args:  cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if err := a.answers(); err != nil {
				return err
			}
			fmt.Fprintf(streams.Out, "Kubernetes control plane is running at unix://%s\n", a.socket)
			return nil
		},
	}
	cmd.AddCommand(clusterinfo.NewCmdClusterInfoDump(dumped{f}, streams))
	return cmd
}

// dumped is the agent as the dump sees it: it lists kinds by their names, of
// which not all are there, and would end at the first that is not.
type dumped struct{ cmdutil.Factory }

// ToRESTConfig implements [genericclioptions.RESTClientGetter].
func (d dumped) ToRESTConfig() (*rest.Config, error) {
	c, err := d.Factory.ToRESTConfig()
	if err == nil {
		c.Wrap(func(rt http.RoundTripper) http.RoundTripper { return noneIfAbsent{rt} })
	}
	return c, err
}

// noneIfAbsent has no objects where there is no kind.
type noneIfAbsent struct{ http.RoundTripper }

// RoundTrip implements [http.RoundTripper].
func (n noneIfAbsent) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := n.RoundTripper.RoundTrip(r)
	if err != nil || resp.StatusCode != http.StatusNotFound {
		return resp, err
	}
	_ = resp.Body.Close()
	none := []byte(`{"items":[]}`)
	return &http.Response{
		Status: "200 OK", StatusCode: http.StatusOK, Proto: resp.Proto, ProtoMajor: resp.ProtoMajor, ProtoMinor: resp.ProtoMinor,
		Header: http.Header{"Content-Type": {"application/json"}},
		Body:   io.NopCloser(bytes.NewReader(none)), ContentLength: int64(len(none)), Request: r,
	}, nil
}
