package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/kubectl/pkg/util/podutils"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

func (v *volumes) newMove() *cobra.Command {
	var to string
	var patience time.Duration
	cmd := v.onClaim(&cobra.Command{
		Use:   "move CLAIM --to MACHINE",
		Short: "Move a claim's data, and its pod, to another machine",
		Long: templates.LongDesc(`
			Move a claim's data to another machine. It is copied while its pod runs; then the pod ends,
			the rest is copied, and its controller makes it anew there. The pod's other claims go with it.`),
	}, func(ctx context.Context, claim string) error {
		if to == "" {
			return errors.New("say where to, by --to MACHINE: \"troupe get nodes\" lists them")
		}
		var stopped time.Time
		pods, err := v.together(ctx, claim, persistent.Request{Verb: persistent.Move, Node: to}, func(name string, s persistent.Status) {
			f := s.Outcome.Figures
			fmt.Fprintf(v.Out, "%s is on %s: %s; held for %s\n", name, s.Node, speed(f.Sent, f.Took), f.Paused.Round(time.Millisecond))
			stopped = time.Now().Add(-f.Paused)
			v.warnOfClaim(v.namespace, name, s.BackupWarning(v.knownRepositories(ctx)))
		})
		if err != nil || patience == 0 || !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return metav1.GetControllerOf(p) != nil && p.DeletionTimestamp == nil }) {
			return err
		}
		return v.awaitPod(ctx, claim, stopped, patience)
	})
	cmd.Flags().StringVar(&to, "to", "", "The node that it goes to")
	cmd.Flags().DurationVar(&patience, "wait", 5*time.Minute, "How long to wait for the pod to be ready there; 0: not at all")
	return cmd
}

func (v *volumes) awaitPod(ctx context.Context, claim string, stopped time.Time, patience time.Duration) error {
	if err := wait.PollUntilContextTimeout(ctx, 2*lookEvery, patience, false, func(ctx context.Context) (bool, error) {
		users, _ := v.users(ctx) // it is asked again
		for _, p := range users[v.namespace+"/"+claim] {
			if podutils.IsPodReady(p) {
				fmt.Fprintf(v.Out, "pod %s is ready on %s, after a stop of %s\n", p.Name, p.Spec.NodeName, time.Since(stopped).Round(lookEvery))
				return true, nil
			}
		}
		return false, nil
	}); err != nil {
		return fmt.Errorf("claim %s is moved, and its pod is not ready after %s: \"troupe why\" says what it waits for", claim, patience)
	}
	return nil
}

func (v *volumes) newFailover() *cobra.Command {
	var force bool
	cmd := v.onClaim(&cobra.Command{
		Use:   "failover CLAIM",
		Short: "Go on with the warm copy of a claim whose machine is lost",
		Long: templates.LongDesc(`
			Go on with the warm copy of a claim whose machine is lost, and with those of its pod's other
			claims. "troupe why pvc CLAIM" says beforehand what the copy lacks.

			The data on the lost machine is kept like that of a deleted claim.`),
	}, func(ctx context.Context, claim string) error {
		_, err := v.together(ctx, claim, persistent.Request{Verb: persistent.FailOver, Force: force}, func(name string, s persistent.Status) {
			fmt.Fprintf(v.Out, "%s is on %s, as of %s\n", name, s.Node, s.Outcome.Moment.Local().Format(time.DateTime))
		})
		return err
	})
	cmd.Flags().BoolVar(&force, "force", false, "Also if its machine answers, as when a disk there is broken, or if its pod could not run at the copy")
	return cmd
}

// together asks the same of a claim and of all that its pods have beside it on its
// machine. It returns those pods.
func (v *volumes) together(ctx context.Context, claim string, r persistent.Request, done func(claim string, s persistent.Status)) ([]*corev1.Pod, error) {
	first, err := v.of(ctx, claim)
	if err != nil {
		return nil, err
	}
	users, err := v.users(ctx)
	if err != nil {
		return nil, err
	}
	all, seen := []owned{first}, map[string]bool{claim: true}
	for i := 0; i < len(all); i++ {
		for _, p := range users[persistent.ClaimOf(all[i].PersistentVolume)] {
			for _, other := range slices.DeleteFunc(api.LastingClaimsOf(p), func(k api.Key) bool { return seen[k.Name] }) {
				seen[other.Name] = true
				if o, err := v.of(ctx, other.Name); err == nil && o.status.Node == first.status.Node {
					all = append(all, o)
				}
			}
		}
	}
	var asking sync.WaitGroup
	var mu sync.Mutex
	for _, o := range all {
		asking.Go(func() {
			s, failed := v.ask(ctx, o.PersistentVolume, r)
			mu.Lock()
			defer mu.Unlock()
			if err = errors.Join(err, failed); failed == nil {
				done(o.Spec.ClaimRef.Name, s)
			}
		})
	}
	asking.Wait()
	return users[v.namespace+"/"+claim], err
}
