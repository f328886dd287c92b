// Package image implements "troupe image", which manages container images.
package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// NewCommand returns "troupe image".
func NewCommand(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "image",
		Short: "Push, load, pull, list and remove container images",
		Args:  cobra.NoArgs,
		Run:   func(cmd *cobra.Command, _ []string) { _ = cmd.Help() },
	}
	a.AddNodeFlag(cmd.PersistentFlags())
	cmd.AddCommand(newImagePush(a, streams), newImageLoad(a, streams), newImagePull(a, streams), newImageList(a, streams), newImageRemove(a, streams))
	return cmd
}

func newImageLoad(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "load FILE...",
		Short: "Load images from tar archives (docker save or OCI layout; plain, gzip, bzip2, xz or zstd)",
		Long: templates.LongDesc(`
			Load images from tar archives in "docker save" format or OCI layout. An archive may be
			compressed with gzip, bzip2, xz or zstd.

			An image that is loaded on a server is available on every node, as after "troupe image push".
			An image that is loaded on a worker node is available only there.`),
		Example: templates.Examples(`
			# Load an archive written by "docker save"
			troupe image load web.tar

			# Load an archive from standard input
			docker save web:1 | troupe image load -`),
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			for _, name := range args {
				var r io.ReadCloser = io.NopCloser(streams.In)
				if name != "-" {
					if r, err = os.Open(name); err != nil {
						return err
					}
				}
				stop := output.Await(streams.ErrOut, "the node to receive and unpack %s", name)
				images, err := c.LoadImage(cmd.Context(), r)
				stop()
				r.Close()
				if err != nil {
					return fmt.Errorf("load %s: %w", name, err)
				}
				for _, i := range images {
					fmt.Fprintf(streams.Out, "loaded %s\n", strings.Join(namesOrID(i), ", "))
					output.ServerWarning(streams.ErrOut, i.GetWarning())
				}
			}
			return nil
		},
	}
}

func newImageList(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var format string
	var cluster bool
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List a node's images, or those that were pushed to the cluster",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			if cluster {
				return listClusterImages(cmd.Context(), c, streams.Out, format)
			}
			images, err := c.Images(cmd.Context())
			if err != nil {
				return err
			}
			if format != "" {
				return output.Messages(streams.Out, format, images)
			}
			rows := [][]string{{"NAME", "ID", "SIZE"}}
			for _, i := range images {
				for _, n := range namesOrID(i) {
					rows = append(rows, []string{n, shortImageID(i.Id), megabytes(i.Size)})
				}
			}
			return output.Table(streams.Out, rows)
		},
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	cmd.Flags().BoolVar(&cluster, "cluster", false, "List the pushed and loaded images that are available on every node")
	return cmd
}

func listClusterImages(ctx context.Context, c *sdk.Client, out io.Writer, format string) error {
	list, err := c.ClusterImages(ctx)
	if err != nil {
		return err
	}
	if format != "" {
		return output.Messages(out, format, list.Images)
	}
	rows := [][]string{{"NAME", "ID", "SIZE", "ARCH", "IN-USE", "AGE"}}
	for _, i := range list.Images {
		rows = append(rows, []string{
			i.Name, shortImageID(i.Id), megabytes(i.Size), i.Architecture, strconv.FormatBool(i.InUse), duration.HumanDuration(time.Since(i.Loaded.AsTime())),
		})
	}
	return output.Table(out, rows)
}

func newImageRemove(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "rm IMAGE...",
		Short: "Remove images by name, digest or ID",
		Long: templates.LongDesc(`
			Remove images by name, digest or ID. A digest or an ID removes every name of the image. Running
			containers are not affected. An ID can be shortened to a unique prefix of at least six digits.

			On a server, a pushed or loaded image is removed from every node, and pods pull that name from
			its registry again. With --node, only that node's copy is removed.`),
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			var failed []error
			for _, name := range args {
				removed, err := c.DeleteImage(cmd.Context(), &messages.RemoveImage{Name: name, NodeOnly: a.Node != ""})
				if err != nil {
					failed = append(failed, err)
					continue
				}
				fmt.Fprintf(streams.Out, "removed %s\n", name)
				output.ServerWarning(streams.ErrOut, removed.Warning)
			}
			return errors.Join(failed...)
		},
	}
}

// namesOrID returns an image's names, or its ID if it has none.
func namesOrID(i *messages.Image) []string {
	if len(i.Names) > 0 {
		return i.Names
	}
	return []string{i.Id}
}

func shortImageID(id string) string {
	id = strings.TrimPrefix(id, "sha256:")
	return id[:min(12, len(id))]
}

// megabytes formats a byte count, rounded up to whole megabytes.
func megabytes(n int64) string {
	return resource.NewScaledQuantity((n+999_999)/1_000_000, resource.Mega).String()
}
