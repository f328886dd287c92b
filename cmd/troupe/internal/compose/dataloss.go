package compose

import (
	"context"
	"errors"
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/utils/ptr"
)

// This file refuses the updates that would delete the files in an image's unlisted VOLUME.

// keepDataSteps has a verb for the namespace. The import comes first, so that the app never starts on an empty volume.
const keepDataSteps = `To discard the data, repeat the command with --renew-anon-volumes.
To keep it, stop the service's clients, and copy each VOLUME into a new PVC, whose NAME and SIZE you choose:
  troupe -n %[1]s exec POD -- tar -C VOLUME -cf - . >NAME.tar
  troupe -n %[1]s volume import NAME NAME.tar --size SIZE --to NODE
Then add "- NAME:VOLUME" to the service's volumes and "NAME: {external: true}" to the file's,
and repeat the command with --renew-anon-volumes`

// checkDataStays fails if the plan would delete a pod that may have files in an unlisted VOLUME. It stamps the
// plan with imageIDs, the IDs of the built images.
func (u *up) checkDataStays(ctx context.Context, imageIDs map[string][]string) error {
	if u.renewAnonVolumes {
		return nil
	}
	if err := stampInputs(u.plan, imageIDs); err != nil {
		return err
	}
	var losses []string
	for _, live := range ofKind(u.owned, kindDeployment) {
		deletes, err := u.deletesPods(ctx, live)
		if err != nil {
			return fmt.Errorf("%s: %w", keyOf(live), err)
		}
		if !deletes {
			continue
		}
		volumes, err := u.imageVolumesOf(ctx, live)
		if err != nil {
			return fmt.Errorf("%s: look for data in its image's VOLUMEs: %w: try again, or discard any with --renew-anon-volumes", keyOf(live), err)
		}
		for _, v := range volumes {
			if !u.isEmpty(ctx, v) {
				losses = append(losses, fmt.Sprintf("service %q would lose the data in its image's VOLUME %q (pod %s on node %s)",
					live.GetName(), v.path, v.pod.Name, v.pod.Spec.NodeName))
			}
		}
	}
	if len(losses) == 0 {
		return nil
	}
	return errors.New(strings.Join(losses, "\n") + "\n" + fmt.Sprintf(keepDataSteps, u.namespace))
}

// checkDataSurvivesPush is [up.checkDataStays] for the image that b has just built. After the push it would be too
// late: a container that restarts with another image gets new VOLUMEs.
func (u *up) checkDataSurvivesPush(ctx context.Context, b build) error {
	ids, err := u.builtImageIDs(ctx)
	if err != nil {
		return err
	}
	pushed := ids[b.Image]
	ids[b.Image] = []string{"changed"} // the real ID takes an export of the image, which is rarely needed
	if err := u.checkDataStays(ctx, ids); err != nil && !b.producedOneOf(ctx, pushed) {
		return err
	}
	return nil
}

// deletesPods reports whether the plan would delete any pod of a Deployment.
func (u *up) deletesPods(ctx context.Context, live *object) (bool, error) {
	desired := indexByKey(u.plan.Objects())[keyOf(live)]
	if desired == nil {
		return indexByKey(u.obsolete)[keyOf(live)] != nil, nil
	}
	if mustRecreate(live, desired) {
		return true, nil
	}
	updated, err := u.write(ctx, desired, dryRun) // adds the defaults, and the fields of other managers
	if err != nil {
		return false, err
	}
	before, after := decode[appsv1.DeploymentSpec](live, "spec"), decode[appsv1.DeploymentSpec](updated, "spec")
	scalesDown := ptr.Deref(after.Replicas, 1) < ptr.Deref(before.Replicas, 1)
	return scalesDown || !equality.Semantic.DeepEqual(before.Template, after.Template), nil
}
