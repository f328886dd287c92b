package volume

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/troupe-sh/troupe/api/persistent"
)

// showKey prints the key of the repository in args. If of names a PVC, it prints that PVC's password instead.
func (v *volumes) showKey(ctx context.Context, args []string, of string) error {
	if len(args) != 1 {
		return errors.New(`--show-key needs a name and no location, for example "troupe volume repository default --show-key"`)
	}
	if of == "" {
		secret, err := v.client.BackupRepository(ctx, args[0])
		if err == nil {
			fmt.Fprintln(v.Out, persistent.KeyOf(secret))
		}
		return err
	}
	namespace, claim, isQualified := strings.Cut(of, "/")
	if !isQualified {
		namespace, claim = v.namespace, of
	}
	password, err := v.client.BackupPassword(ctx, namespace, claim, args[0])
	if err == nil {
		fmt.Fprintln(v.Out, password)
	}
	return err
}
