package volume

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

func (v *volumes) newDiskUsage() *cobra.Command {
	return &cobra.Command{
		Use:   "du PVC [DIRECTORY]",
		Short: "List the largest files and directories of a PVC",
		Long: templates.LongDesc(`
			List the largest entries of a directory in a PVC. DIRECTORY is relative to the volume's root,
			which is the default. The command needs no pod, and works on a full disk.`),
		RunE: v.run(func(ctx context.Context, args []string) error {
			if len(args) == 0 || len(args) > 2 {
				return errors.New("specify a PVC, and at most one directory: troupe volume du PVC [DIRECTORY]")
			}
			dir := "."
			if len(args) == 2 {
				dir = args[1]
			}
			claim, err := v.resolveClaim(ctx, args[0])
			if err != nil {
				return err
			}
			defer output.Await(v.ErrOut, "the node of PVC %s to measure its files", claim)()
			list, err := v.client.MeasureVolumeFiles(ctx, v.namespace, claim, dir)
			if err != nil {
				return explainUnsupported("du", err)
			}
			table := [][]string{{"SIZE", "INODES", "PATH"}}
			for _, entry := range list.Entries {
				table = append(table, []string{output.BinarySize(entry.Bytes), strconv.FormatInt(entry.Inodes, 10), string(entry.Path)})
			}
			err = output.Table(v.Out, table)
			if list.Omitted > 0 {
				fmt.Fprintf(v.ErrOut, "Smaller entries not shown: %d\n", list.Omitted)
			}
			return err
		}),
	}
}

func (v *volumes) newRemoveFiles() *cobra.Command {
	return &cobra.Command{
		Use:   "rm-files PVC PATH...",
		Short: "Permanently delete files and directories from a PVC",
		Long: templates.LongDesc(`
			Permanently delete files, and directories with their content, from a PVC. Each PATH is relative
			to the volume's root, and its last element can contain a quoted asterisk as a wildcard,
			which also matches hidden files.
			The command needs no pod, and works on a full disk.`),
		Example: templates.Examples(`
			# Delete old dumps
			troupe volume rm-files data 'dumps/*.sql'`),
		RunE: v.run(func(ctx context.Context, args []string) error {
			if len(args) < 2 {
				return errors.New(`specify a PVC and the paths to delete: "troupe volume du PVC" lists the largest`)
			}
			claim, err := v.resolveClaim(ctx, args[0])
			if err != nil {
				return err
			}
			defer output.Await(v.ErrOut, "the node of PVC %s to delete the files", claim)()
			for _, path := range args[1:] {
				if err := v.client.RemoveVolumeFiles(ctx, v.namespace, claim, path); err != nil {
					return explainUnsupported("rm-files", err)
				}
				fmt.Fprintf(v.Out, "%s: deleted %s\n", claim, path)
			}
			return nil
		}),
	}
}

func (v *volumes) newRemoveOrphan() *cobra.Command {
	return &cobra.Command{
		Use:   "rm-orphan NODE/ID",
		Short: "Permanently delete orphaned data",
		Long: templates.LongDesc(`
			Permanently delete data that "troupe volume ls -A -o wide" lists as Orphaned. ID follows "volumes/" in
			its path. Orphaned data can be newer than the PVC's current data: see "troupe volume adopt".`),
		RunE: v.run(func(ctx context.Context, args []string) error {
			if len(args) != 1 || !strings.Contains(args[0], "/") {
				return errors.New("specify one disk: troupe volume rm-orphan NODE/ID")
			}
			rows, err := v.volumeRows(ctx)
			if err != nil {
				return err
			}
			orphan := rows[args[0]]
			if orphan.disk == nil {
				return fmt.Errorf(`%s is not an orphaned disk of a reachable node: "troupe volume ls -A -o wide" lists orphaned data`, args[0])
			}
			if err := v.client.On(orphan.Node).RemoveDisk(ctx, orphan.disk); err != nil {
				return err
			}
			fmt.Fprintf(v.Out, "%s deleted\n", args[0])
			return nil
		}),
	}
}

// explainUnsupported replaces the error of a server that lacks a subcommand's call.
func explainUnsupported(subcommand string, err error) error {
	if errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf(`the server runs a version of Troupe without "troupe volume %s": upgrade it first`, subcommand)
	}
	return err
}

// noteKeptData follows a command that replaces a PVC's data.
func (v *volumes) noteKeptData() {
	fmt.Fprintf(v.ErrOut, "Note: any replaced data is kept like that of a deleted PVC: %q lists it, and \"troupe delete pv NAME\" frees its space.\n", v.listCommand())
}

// listCommand returns the command that lists the namespace's kept data.
func (v *volumes) listCommand() string { return "troupe volume ls -n " + v.namespace + " -o wide" }
