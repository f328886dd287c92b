package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/sdk"
)

// maxConcurrentUndeletes is below the server's limit on a user's concurrent calls.
const maxConcurrentUndeletes = 6

func (v *volumes) newUndelete() *cobra.Command {
	var q undeleteQuery
	cmd := &cobra.Command{
		Use:   "undelete [PVC...]",
		Short: "Recover deleted PVCs with their data",
		Long: templates.LongDesc(`
			Undo the last deletion of the named PVCs, or of all PVCs of a Compose project or a namespace. A deleted
			namespace is created again, and a deletion that still waits for pods is called off.

			If a PVC of the same name exists by now, it gets the old data. Its pods are re-created, and its present
			data is kept in turn. A second run changes nothing.

			--volume and --as also recover the data of an earlier deletion, or the data that a PVC had before a
			restore, import, failover or undelete. "troupe volume ls -o wide" lists the kept data.`),
		Example: templates.Examples(`
			# Undo "troupe compose down --volumes"
			troupe volume undelete -n shop --project shop

			# Recover the volumes of a deleted namespace, also if it has been created again
			troupe volume undelete -n shop --all --earlier-namespace

			# Look at the data that a restore has replaced
			troupe volume undelete db --as db-before-restore`),
		RunE: v.run(func(ctx context.Context, args []string) error {
			if err := q.check(args); err != nil {
				return err
			}
			return v.undelete(ctx, q, args)
		}),
	}
	flags := cmd.Flags()
	flags.BoolVar(&q.all, "all", false, "Recover all deleted PVCs of the namespace")
	flags.StringVar(&q.project, "project", "", "Recover all deleted PVCs of this Compose project")
	flags.BoolVar(&q.earlier, "earlier-namespace", false, "Recover the PVCs of the deleted namespace that had this name; needs an administrator")
	flags.StringVar(&q.as, "as", "", "Recover the data as a new PVC with this name")
	flags.StringVar(&q.volume, "volume", "", "PersistentVolume to recover (default that of the last deletion)")
	return cmd
}

func (v *volumes) undelete(ctx context.Context, q undeleteQuery, args []string) error {
	state, err := v.readDeletions(ctx)
	if err != nil {
		return err
	}
	for _, arg := range args {
		name, err := findClaim(state.claims, arg)
		if err != nil {
			return err
		}
		q.claims = append(q.claims, name)
	}
	steps, err := state.plan(q)
	if err != nil {
		return err
	}
	if !state.namespaceExists {
		namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: v.namespace}}
		if _, err := sdk.For[*corev1.Namespace](v.client).Create(ctx, namespace, metav1.CreateOptions{}); err != nil {
			return err
		}
		fmt.Fprintf(v.Out, "namespace/%s created\n", v.namespace)
	}
	// A pod that waits for a missing PVC must not start before its other volumes have their old data.
	existing := slices.DeleteFunc(slices.Clone(steps), func(s undeleteStep) bool { return !s.exists })
	missing := slices.DeleteFunc(slices.Clone(steps), func(s undeleteStep) bool { return s.exists })
	return v.withoutStandalonePods(ctx, existing, func() error {
		if err := v.undeleteAll(ctx, q, state, existing); err != nil {
			return err
		}
		return v.undeleteAll(ctx, q, state, missing)
	})
}

// readDeletions reads the namespace's PVCs and kept data. It first waits for the end of the namespace's deletion.
func (v *volumes) readDeletions(ctx context.Context) (state deletions, err error) {
	state.namespace = v.namespace
	stop := output.Await(v.ErrOut, "the deletion of namespace %s to finish", v.namespace)
	err = wait.PollUntilContextCancel(ctx, pollInterval, true, func(ctx context.Context) (bool, error) {
		namespace, err := sdk.For[*corev1.Namespace](v.client).Get(ctx, v.namespace, metav1.GetOptions{})
		state.namespaceExists = !apierrors.IsNotFound(err)
		if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
			return true, nil
		}
		return err == nil && namespace.DeletionTimestamp == nil, err
	})
	stop()
	if err != nil {
		return state, err
	}
	claims, err := v.pvcs().List(ctx, metav1.ListOptions{})
	if err != nil {
		return state, err
	}
	state.claims = claims.Items
	state.kept, err = v.client.KeptData(ctx, v.namespace)
	return state, explainUnsupported("undelete", err)
}

// undeleteAll runs the steps concurrently, so that a pod with several volumes stops only once.
func (v *volumes) undeleteAll(ctx context.Context, q undeleteQuery, state deletions, steps []undeleteStep) error {
	results, errs := make([]*volumedata.ClaimUndeleted, len(steps)), make([]error, len(steps))
	stop := output.Await(v.ErrOut, "the PVCs to get their data")
	var group sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentUndeletes)
	for i, s := range steps {
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			results[i], errs[i] = v.client.UndeleteClaim(ctx, v.namespace, s.claim, sdk.UndeleteOptions{Volume: s.data.GetVolume(), CreateOnly: q.as != ""})
		})
	}
	group.Wait()
	stop()
	for i, s := range steps {
		if errs[i] == nil {
			fmt.Fprintf(v.Out, "%s is back, on %s\n", s.claim, results[i].Node)
			v.noteUndeleted(state, s, results[i])
		}
	}
	return errors.Join(errs...)
}

// noteUndeleted reports where the data came from, and which other data of the PVC is kept.
func (v *volumes) noteUndeleted(state deletions, s undeleteStep, result *volumedata.ClaimUndeleted) {
	if s.data.GetEarlierNamespace() {
		fmt.Fprintf(v.ErrOut, "Note: the data of %s is from an earlier namespace of this name.\n", s.claim)
	}
	if result.Replaced {
		fmt.Fprintf(v.ErrOut, "Note: the data that %s had until now is kept too: %q lists it.\n", s.claim, v.listCommand())
	}
	for _, other := range state.keptFor(s.claim) {
		sameNamespace := other.EarlierNamespace == s.data.GetEarlierNamespace()
		if other != s.data && sameNamespace && other.Reason == string(persistent.PVCDeleted) {
			args := []string{s.claim, "--volume", other.Volume}
			if other.EarlierNamespace {
				args = append(args, "--earlier-namespace")
			}
			fmt.Fprintf(v.ErrOut, "Note: %s was also deleted %s: %q recovers that data instead.\n",
				s.claim, formatAge(other.Since.AsTime()), persistent.UndeleteCommand(v.namespace, args...))
		}
	}
}
