package volume

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/kubectl/pkg/util/term"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/localfiles"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/sdk"
)

func (v *volumes) newExport() *cobra.Command {
	return v.transferCommand(&cobra.Command{
		Use:   "export PVC DEST",
		Short: "Copy a PVC's data to a directory or a tar archive",
		Long: templates.LongDesc(`
			Copy the data of a PVC to DEST. DEST is a new file whose name ends in .tar, .tar.gz or .tgz,
			a new or empty directory, or - for a tar archive on standard output.

			A directory keeps owners and all extended attributes only if you run the command as root on
			Linux. If a pod uses the PVC, the copy is not a consistent snapshot.`),
		Example: templates.Examples(`
			# Save a PVC's data
			troupe volume export data data.tar.gz

			# Copy it to another cluster
			troupe volume export data - | troupe --context other volume import data - --size 10Gi`),
	}, func(ctx context.Context, claim, dest string) error {
		var warnings volumetar.Warnings
		bar := output.NewProgress(v.ErrOut, "exporting")
		defer bar.End()
		save, err := v.destination(ctx, dest, bar, &warnings)
		if err != nil {
			return err
		}
		began := time.Now()
		warn := func(warning string) {
			bar.Erase()
			v.warnAboutPVC(v.namespace, claim, warning)
		}
		archive, err := v.client.ExportVolume(sdk.WithWarnings(ctx, warn), v.namespace, claim)
		if err != nil {
			return err
		}
		defer archive.Close()
		bar.SetTotal(archive.Bytes)
		if err := save(archive); err != nil {
			return err
		}
		bar.End()
		for _, warning := range warnings.Lines() {
			warn(warning)
		}
		out := v.Out
		if dest == "-" {
			out = v.ErrOut
		}
		fmt.Fprintf(out, "%s was exported: %s\n", claim, formatTransfer(bar.Done(), time.Since(began)))
		return nil
	})
}

// destination checks dest, and returns the function that saves an archive there.
func (v *volumes) destination(ctx context.Context, dest string, bar *output.Progress, warnings *volumetar.Warnings) (save func(io.Reader) error, err error) {
	lower := strings.ToLower(dest)
	switch extension := filepath.Ext(lower); {
	case dest == "-":
		stdout := safetext.Unwrap(v.Out)
		if (term.TTY{Out: stdout}).IsTerminalOut() {
			return nil, errors.New("standard output is a terminal: redirect it, or name a file or a directory")
		}
		return func(archive io.Reader) error { return copyArchive(stdout, archive, bar) }, nil
	case extension == ".tar", extension == ".tgz", strings.HasSuffix(lower, ".tar.gz"):
		if _, err := os.Lstat(dest); err == nil {
			return nil, fmt.Errorf("%s already exists: remove it, or choose another name", dest)
		}
		return func(archive io.Reader) error { return saveArchive(dest, extension != ".tar", archive, bar) }, nil
	case slices.Contains([]string{".gz", ".bz2", ".xz", ".zst", ".zip", ".7z"}, extension):
		return nil, fmt.Errorf("%s: only .tar, .tar.gz and .tgz files are supported: export to - and pipe that into a compressor", dest)
	}
	save = func(archive io.Reader) error { return localfiles.Extract(ctx, dest, archive, bar.Add, warnings) }
	return save, localfiles.CheckEmpty(dest)
}

func copyArchive(out io.Writer, archive io.Reader, bar *output.Progress) error {
	buffered := bufio.NewWriterSize(out, 256<<10)
	err := volumetar.Copy(buffered, archive, bar)
	if flushErr := buffered.Flush(); err == nil {
		err = flushErr
	}
	return err
}

// saveArchive gives the file its name only when it is complete. Only its owner can read it.
func saveArchive(name string, compress bool, archive io.Reader, bar *output.Progress) error {
	f, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*.partial")
	if err != nil {
		return err
	}
	if compress {
		zipped := gzip.NewWriter(f)
		if err = copyArchive(zipped, archive, bar); err == nil {
			err = zipped.Close()
		}
	} else {
		err = copyArchive(f, archive, bar)
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}
