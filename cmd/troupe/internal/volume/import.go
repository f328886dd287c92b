package volume

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/kubectl/pkg/util/term"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/localfiles"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/sdk"
)

func (v *volumes) newImport() *cobra.Command {
	var o sdk.ImportOptions
	var size string
	cmd := v.transferCommand(&cobra.Command{
		Use:   "import PVC SOURCE",
		Short: "Fill a PVC from a directory or a tar archive",
		Long: templates.LongDesc(`
			Make the files in SOURCE the data of a PVC. SOURCE is a directory, a tar file, or - for
			standard input. An archive can be compressed with gzip.

			No pod may be using the PVC, and new pods wait until the import is complete. If the import
			fails or is interrupted, the PVC keeps its previous data.`),
		Example: templates.Examples(`
			# Fill a new PVC before its first pod starts
			troupe volume import data /srv/old-data

			# Stream a directory from another host into a PVC that does not exist yet
			ssh root@old tar -C /srv/data -cS --xattrs . | troupe volume import data - --size 10Gi

			# Replace the data of a PVC
			troupe volume import data data.tar.gz --replace`),
	}, func(ctx context.Context, claim, name string) error {
		return v.runImport(ctx, claim, name, size, o)
	})
	cmd.Flags().BoolVar(&o.Replace, "replace", false, "Import even if the volume has files. They are kept like the data of a deleted PVC")
	cmd.Flags().StringVar(&o.Node, "to", "", "Node to store the data on (default the volume's node, otherwise one on which the PVC's workload can run)")
	cmd.Flags().StringVar(&size, "size", "", "Create the PVC with this size and the default StorageClass, or expand it to this size")
	return cmd
}

// Import fills an existing PVC from a directory or an archive, as "troupe volume import" does.
func Import(ctx context.Context, c *sdk.Client, streams genericiooptions.IOStreams, claim types.NamespacedName, source string, o sdk.ImportOptions) error {
	v := &volumes{IOStreams: streams, client: c, namespace: claim.Namespace}
	return v.runImport(ctx, claim.Name, source, "", o)
}

// CheckSource fails if [Import] obviously cannot read source. It returns about how much space the files need at least.
func CheckSource(ctx context.Context, source string) (size int64, _ error) {
	switch info, err := os.Stat(source); {
	case err != nil:
		return 0, err
	case info.IsDir():
		dir, err := localfiles.Scan(ctx, source, &volumetar.Warnings{})
		if err != nil {
			return 0, err
		}
		return dir.Bytes, nil
	case info.Mode().IsRegular():
		f, err := os.Open(source)
		if err != nil {
			return 0, err
		}
		defer f.Close()
		_, err = decompress(source, f)
		return info.Size(), err
	}
	return 0, fmt.Errorf("%s is a pipe or a device: specify a directory or a tar file", source)
}

func (v *volumes) runImport(ctx context.Context, claim, name, size string, o sdk.ImportOptions) error {
	bar := output.NewProgress(v.ErrOut, "importing")
	defer bar.End()
	var warnings volumetar.Warnings
	archive, err := v.openSource(ctx, name, bar, &warnings)
	if err != nil {
		return err
	}
	defer archive.Close()
	if err := v.ensureClaim(ctx, claim, size, o); err != nil {
		return err
	}
	began := time.Now()
	result, err := v.client.ImportVolume(ctx, v.namespace, claim, archive, o)
	bar.End()
	if errors.Is(err, sdk.ErrNoAgent) {
		return fmt.Errorf("%w; the volume is unchanged, unless the PVC has a new Imported event", err)
	} else if err != nil {
		return err
	}
	for _, warning := range append(warnings.Lines(), result.Warnings...) {
		v.warnAboutPVC(v.namespace, claim, warning)
	}
	fmt.Fprintf(v.Out, "%s was imported on %s: %s\n", claim, result.Node, formatTransfer(result.Bytes, time.Since(began)))
	if result.Replaced && o.Replace {
		fmt.Fprintln(v.Out, `Its previous data is kept like that of a deleted PVC: "troupe volume ls" lists it.`)
		fmt.Fprintf(v.ErrOut, "To free its space now, find its name with %q, and run \"troupe delete pv NAME\".\n", v.listCommand()+" --all")
	}
	return nil
}

// transferCommand makes cmd take a PVC and a path. An interrupt ends f's context, so that f can clean up.
func (v *volumes) transferCommand(cmd *cobra.Command, f func(ctx context.Context, claim, path string) error) *cobra.Command {
	cmd.RunE = v.run(func(ctx context.Context, args []string) error {
		if len(args) != 2 || args[0] == "" || args[1] == "" {
			return fmt.Errorf("specify a PVC, and a directory, a tar file or -: troupe volume %s", cmd.Use)
		}
		claim, err := v.resolveClaim(ctx, args[0])
		if err != nil {
			return err
		}
		ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
		defer stop()
		context.AfterFunc(ctx, stop) // a second interrupt ends a command that waits for a pipe
		switch err := f(ctx, claim, args[1]); {
		case errors.Is(err, errors.ErrUnsupported):
			return fmt.Errorf("the server runs a version of Troupe without \"troupe volume %s\": upgrade it first", cmd.Name())
		case err != nil && ctx.Err() != nil:
			return fmt.Errorf("the %s was interrupted", cmd.Name())
		default:
			return err
		}
	})
	return cmd
}

// ensureClaim creates or expands the PVC if size is set.
func (v *volumes) ensureClaim(ctx context.Context, name, size string, o sdk.ImportOptions) error {
	quantity, err := resource.ParseQuantity(size)
	if size != "" && err != nil {
		return fmt.Errorf("--size: %q is not a size such as 10Gi", size)
	}
	switch claim, err := v.pvcs().Get(ctx, name, metav1.GetOptions{}); {
	case err == nil && size != "":
		return v.expandClaim(ctx, claim, quantity, o)
	case !apierrors.IsNotFound(err):
		return err
	case size == "":
		return fmt.Errorf("PVC %s/%s does not exist: create it first, or add --size", v.namespace, name)
	}
	_, err = v.pvcs().Create(ctx, persistent.NewClaim(v.namespace, name, nil, quantity), metav1.CreateOptions{})
	return err
}

// expandClaim raises the PVC's request to size. That cannot be undone, so it first checks that the import could start.
func (v *volumes) expandClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim, size resource.Quantity, o sdk.ImportOptions) error {
	switch requested := claim.Spec.Resources.Requests.Storage(); size.Cmp(*requested) {
	case 0:
		return nil
	case -1:
		return fmt.Errorf("--size %s: PVC %s/%s already requests %s, and cannot shrink: omit --size, import into a new PVC, or delete this one first if it has no data", &size, v.namespace, claim.Name, requested)
	}
	o.DryRun = true
	if _, err := v.client.ImportVolume(ctx, v.namespace, claim.Name, nil, o); err != nil {
		return err
	}
	patch := fmt.Appendf(nil, `{"spec": {"resources": {"requests": {"storage": %q}}}}`, size.String())
	if _, err := v.pvcs().Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("--size %s: cannot expand PVC %s/%s (%w): omit --size, or import into a new PVC", &size, v.namespace, claim.Name, err)
	}
	return nil
}

// openSource returns SOURCE as an uncompressed archive. It fails for a source that is obviously
// unusable, before the cluster is changed.
func (v *volumes) openSource(ctx context.Context, name string, bar *output.Progress, warnings *volumetar.Warnings) (io.ReadCloser, error) {
	if name == "-" {
		if (term.TTY{In: v.In}).IsTerminalIn() {
			return nil, errors.New("standard input is a terminal: pipe a tar archive into the command, or name a file or a directory")
		}
		archive, err := decompress("standard input", io.TeeReader(v.In, bar))
		return io.NopCloser(archive), err
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		dir, err := localfiles.Scan(ctx, name, warnings)
		if err != nil {
			return nil, err
		}
		bar.SetTotal(dir.Bytes)
		r, w := io.Pipe()
		go func() { w.CloseWithError(dir.Write(io.MultiWriter(w, bar))) }()
		return r, nil
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	if info.Mode().IsRegular() {
		bar.SetTotal(info.Size())
	}
	archive, err := decompress(name, io.TeeReader(f, bar))
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{archive, f}, nil
}

// otherFormats are the first bytes of files that are mistaken for a usable archive.
var otherFormats = map[string]string{"xz": "\xfd7zXZ\x00", "zstd": "\x28\xb5\x2f\xfd", "bzip2": "BZh9", "zip": "PK\x03\x04"}

// decompress undoes gzip, if any, and checks the archive's first entry.
func decompress(name string, source io.Reader) (_ io.Reader, err error) {
	buffered := bufio.NewReader(source)
	source = buffered
	const gzipMagic = "\x1f\x8b\x08"
	head, _ := buffered.Peek(len(gzipMagic)) // a read error is returned again below
	isGzip := string(head) == gzipMagic
	if isGzip {
		source, err = newPaddedGzip(buffered)
	}
	for format, magic := range otherFormats {
		if start, _ := buffered.Peek(len(magic)); !isGzip && string(start) == magic {
			return nil, fmt.Errorf("%s has the format %s: unpack it, or pipe the uncompressed tar archive into the command", name, format)
		}
	}
	var start bytes.Buffer // what the check consumes, which the returned reader replays
	if err == nil {
		_, err = volumetar.NewReader(io.TeeReader(source, &start), &volumetar.Warnings{}).Next()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w (a tar archive is expected, uncompressed or compressed with gzip)", name, err)
	}
	return io.MultiReader(&start, namedReader{source, name}), nil
}

// namedReader names its source in errors.
type namedReader struct {
	io.Reader
	name string
}

// Read implements [io.Reader].
func (r namedReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = volumetar.ErrTruncated
	}
	if err != nil && err != io.EOF {
		err = fmt.Errorf("%s: %w; the volume is unchanged", r.name, err)
	}
	return n, err
}
