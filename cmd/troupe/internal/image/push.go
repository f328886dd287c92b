package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/kubectl/pkg/util/term"

	"github.com/troupe-sh/troupe/cmd/internal/imagearchive"
	"github.com/troupe-sh/troupe/cmd/internal/spool"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/sdk"
)

// The values of --from.
const (
	fromDocker  = "docker"
	fromPodman  = "podman"
	fromArchive = "archive"
)

var archiveSuffix = regexp.MustCompile(`(?i)\.(tar(\.(gz|bz2|xz|zst))?|tgz)$`)

// imagePush holds the options of "troupe image push".
type imagePush struct {
	genericiooptions.IOStreams
	from, name string
}

func newImagePush(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	o := &imagePush{IOStreams: streams}
	cmd := &cobra.Command{
		Use:   "push NAME|FILE...",
		Short: "Push images from Docker, Podman or archives to the cluster, without a registry",
		Long: templates.LongDesc(`
			Make images available on every node of the cluster, without a registry. Only the layers that
			the cluster lacks are sent. The command requires administrator permissions, or a ClusterRole with
			the verb "push" on clusterimages.troupe.sh for the image's repository.

			NAME is an image in the local Docker or, failing that, Podman. FILE is an archive in "docker save"
			format or OCI layout: a path that starts with "." or "/" or ends in .tar, .tar.gz or similar,
			or "-" for standard input.

			Pods then use the pushed image instead of the registry's, whatever their pull policy is. Push the
			name again to update it, or remove it with "troupe image rm".

			Unless it is an uncompressed file, each image is first copied to TMPDIR. The default is /tmp, or
			/var/tmp if /tmp is stored in memory and has less free space.`),
		Example: templates.Examples(`
			# Build an image and push it
			docker build -t web:1 .
			troupe image push web:1

			# Push an archive under another name
			troupe image push web.tar --name web:2`),
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.validate(a.Node, args); err != nil {
				return err
			}
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			cluster, err := c.ClusterImages(cmd.Context()) // also checks the permissions before the slow export
			if err != nil {
				return err
			}
			for _, source := range args {
				if err := o.push(cmd.Context(), c, source, cluster.Architectures); err != nil {
					return fmt.Errorf("push %s: %w", source, err)
				}
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&o.from, "from", "", "Where the images are: docker, podman or archive (default detected from each argument)")
	cmd.Flags().StringVar(&o.name, "name", "", "Name of the image in the cluster (default NAME, or the names in the archive)")
	return cmd
}

// Push sends an image of the local engine, "docker" or "podman", to the cluster.
func Push(ctx context.Context, c *sdk.Client, streams genericiooptions.IOStreams, engine, name string) error {
	cluster, err := c.ClusterImages(ctx)
	if err != nil {
		return err
	}
	return (&imagePush{IOStreams: streams, from: engine}).push(ctx, c, name, cluster.Architectures)
}

func (o *imagePush) validate(node string, args []string) error {
	switch {
	case node != "":
		return errors.New(`--node does not apply: a pushed image is available on every node`)
	case !slices.Contains([]string{"", fromDocker, fromPodman, fromArchive}, o.from):
		return fmt.Errorf("--from %s: use docker, podman or archive", o.from)
	case o.name != "" && len(args) > 1:
		return errors.New("--name requires exactly one image")
	case o.name != "":
		if _, err := reference.ParseDockerRef(o.name); err != nil {
			return fmt.Errorf("--name %s: %w", o.name, err)
		}
	}
	return nil
}

func (o *imagePush) isArchive(source string) bool {
	if o.from != "" {
		return o.from == fromArchive
	}
	isPath := strings.IndexAny(source, `./\`) == 0 || filepath.IsAbs(source)
	return source == "-" || isPath || archiveSuffix.MatchString(source)
}

// push sends the images of one argument that the cluster's nodes can run.
func (o *imagePush) push(ctx context.Context, c *sdk.Client, source string, architectures []string) error {
	stop := output.Await(o.ErrOut, "the image %s to be read", source)
	archive, err := o.open(ctx, source)
	stop()
	if err != nil {
		return err
	}
	defer archive.Close()
	name := o.name
	if name == "" && !o.isArchive(source) {
		name = source // Podman would call it localhost/NAME
	}
	images, err := selectImages(archive.Images, name, architectures)
	if err != nil {
		return err
	}
	for _, image := range images {
		if err := o.send(ctx, c, image); err != nil {
			return err
		}
	}
	return nil
}

func (o *imagePush) open(ctx context.Context, source string) (*imagearchive.Archive, error) {
	switch {
	case source == "-":
		return imagearchive.Read(o.In)
	case o.isArchive(source):
		return imagearchive.Open(source)
	}
	if _, err := reference.ParseDockerRef(source); err != nil {
		return nil, fmt.Errorf("%w; for a file, add --from archive", err)
	}
	var failures []error
	for _, engine := range []string{fromDocker, fromPodman} {
		excluded := o.from != "" && o.from != engine
		if _, err := exec.LookPath(engine); err != nil || excluded {
			continue
		}
		archive, err := saveImage(ctx, engine, source)
		if err == nil {
			return archive, nil
		}
		failures = append(failures, err)
	}
	switch {
	case len(failures) > 0:
		return nil, errors.Join(failures...)
	case o.from != "":
		return nil, fmt.Errorf("%s is not in PATH", o.from)
	}
	return nil, errors.New("neither docker nor podman is in PATH: install one of them, or push an archive, as in \"troupe image push web.tar\"")
}

// saveImage exports an image from Docker or Podman.
func saveImage(ctx context.Context, engine, name string) (*imagearchive.Archive, error) {
	hasTagOrDigest := strings.ContainsAny(name[strings.LastIndex(name, "/")+1:], ":@")
	if !hasTagOrDigest && !imageID.MatchString(name) {
		name += ":latest" // Docker would save every tag
	}
	cmd := exec.CommandContext(ctx, engine, "save", name)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	archive, err := imagearchive.Read(stdout)
	stdout.Close() // stops the engine if the archive could not be stored
	saveErr := cmd.Wait()
	if _, cannotStore := errors.AsType[*spool.Error](err); saveErr == nil || cannotStore { // the engine then reports a broken pipe
		return archive, err
	}
	if err == nil {
		archive.Close()
	}
	if message := strings.TrimSpace(stderr.String()); message != "" {
		saveErr = errors.New(message)
	} else {
		saveErr = errors.Join(saveErr, err)
	}
	return nil, fmt.Errorf("%s save: %w", engine, saveErr)
}

// imageID matches a short image ID, as "docker images" prints it.
var imageID = regexp.MustCompile(`^[0-9a-f]{12}$`)

// selectImages returns the images for the given architectures. name, if set, replaces their names.
func selectImages(all []imagearchive.Image, name string, architectures []string) (selected []imagearchive.Image, err error) {
	var skippedPlatforms []string
	seen := map[[2]string]bool{} // by name and architecture
	for _, image := range all {
		wrongOS := image.OS != "" && image.OS != "linux"
		wrongArch := image.Arch != "" && !slices.Contains(architectures, image.Arch)
		if wrongOS || wrongArch {
			skippedPlatforms = append(skippedPlatforms, image.OS+"/"+image.Arch)
			continue
		}
		if name != "" {
			namesDiffer := !slices.Equal(all[0].Names, image.Names)
			secondUnnamed := len(image.Names) == 0 && seen[[2]string{name, image.Arch}]
			if namesDiffer || secondUnnamed {
				return nil, errors.New("the archive contains several images, so they cannot get one name: push it without --name")
			}
			image.Names = []string{name}
		}
		if len(image.Names) == 0 {
			return nil, errors.New("the archive does not name its image: specify a name with --name")
		}
		if key := [2]string{image.Names[0], image.Arch}; !seen[key] { // of several CPU variants, the first is the baseline
			seen[key] = true
			selected = append(selected, image)
		}
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("the image is for %s, but the cluster's nodes are linux/%s: build it with --platform linux/%s",
			strings.Join(skippedPlatforms, ", "), strings.Join(architectures, ", linux/"), architectures[0])
	}
	return selected, nil
}

func (o *imagePush) send(ctx context.Context, c *sdk.Client, image imagearchive.Image) error {
	stderr := safetext.Unwrap(o.ErrOut)
	bar := &pushProgress{out: stderr, terminal: term.TTY{Out: stderr}.IsTerminalOut(), name: image.Names[0]}
	sent := 0
	if !bar.terminal {
		defer output.Await(o.ErrOut, "the servers to receive and store %s", bar.name)()
	}
	pushed, err := c.PushImage(ctx, sdk.ImageUpload{
		Names: image.Names, Config: image.Config,
		Missing: func(indexes []int) { // receives the layers that the cluster lacks
			var size int64
			for _, i := range indexes {
				if i < len(image.Layers) {
					size += image.Layers[i].Size()
				}
			}
			sent = len(indexes)
			bar.begin(sent, len(image.Layers), size)
		},
		WriteLayer: func(i int, w io.Writer) error {
			if i >= len(image.Layers) {
				return errors.New("the server requested a layer that the image does not have")
			}
			return image.Layers[i].Send(w, bar)
		},
	})
	bar.end()
	if err != nil {
		return err
	}
	for _, i := range pushed.Images {
		fmt.Fprintf(o.Out, "pushed %s (linux/%s, ID %s, %d of %d layers sent)\n", i.Name, i.Architecture, shortImageID(i.Id), sent, len(image.Layers))
	}
	for _, warning := range pushed.Warnings {
		output.ServerWarning(o.ErrOut, warning)
	}
	return nil
}

// pushProgress shows a progress bar on a terminal, and a single line elsewhere.
type pushProgress struct {
	out         io.Writer
	terminal    bool
	name        string
	done, total int64
	line        string // currently displayed
}

func (p *pushProgress) begin(missing, layers int, size int64) {
	p.total = size
	if !p.terminal && missing > 0 {
		fmt.Fprintf(p.out, "pushing %s: %d of %d layers, %s\n", p.name, missing, layers, megabytes(size))
	}
	p.draw()
}

// Write implements [io.Writer]. It counts the bytes as sent.
func (p *pushProgress) Write(b []byte) (int, error) {
	p.done += int64(len(b))
	p.draw()
	return len(b), nil
}

func (p *pushProgress) draw() {
	const width = 24
	if p.done >= p.total {
		p.show("waiting for the servers to store the image")
		return
	}
	bar := strings.Repeat("=", int(width*p.done/p.total)) + ">"
	p.show(fmt.Sprintf("pushing [%-*s] %3d%%  %s of %s", width, bar, 100*p.done/p.total, megabytes(p.done), megabytes(p.total)))
}

// show overwrites the line with spaces, because not every Windows console handles escape sequences.
func (p *pushProgress) show(line string) {
	if p.terminal && line != p.line {
		fmt.Fprintf(p.out, "\r%-*s\r", len(p.line), line)
		p.line = line
	}
}

func (p *pushProgress) end() { p.show("") }
