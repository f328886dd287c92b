package convert

import "testing"

func TestChosenBindMountsBecomePVCs(t *testing.T) {
	const chooseData = `services: {web: {x-troupe: {copy_binds: [/data]}}}`
	examples{
		"the other mounts stay live": {
			webKeys:      `volumes: ["./data:/data", "/mnt/media:/media"]`,
			overrideFile: chooseData,
			cliOnNode:    "n1",
			want: `pod: {volumes: [{persistentVolumeClaim: {claimName: bind-data}}, {hostPath: {path: /mnt/media}}]},
				plan: {Imports: [{PVC: bind-data, Directory: /srv/shop/data}]}`,
		},
		"even a disabled service's choice applies to the files below the directory": {
			webKeys:       `volumes: ["./data/uploads/a:/a"]`,
			otherServices: `db: {image: db, profiles: [rare], volumes: ["./data:/db"], x-troupe: {copy_binds: /db/}}`,
			cliOnNode:     "n1",
			want:          `container: {volumeMounts: [{name: bind-data, subPath: uploads/a}]}, pod: {affinity: absent}`,
			wantWarnings:  []string{"volumes: data/uploads/a is part of the copy"},
		},
		"an outer mount stays live": {
			webKeys:      `volumes: ["./data:/data", ".:/src"]`,
			overrideFile: chooseData,
			cliOnNode:    "n1",
			want:         `pod: {volumes: [{name: bind-data}, {hostPath: {path: /srv/shop}}]}`,
			wantWarnings: []string{"volumes: the mount of . shows the old files of data"},
		},
		"no bind mount": {webKeys: `volumes: [/data]`, overrideFile: chooseData, wantErrors: []string{"x-troupe.copy_binds: the service has no"}},
		"a file":        {webKeys: `volumes: ["./app.conf:/data"]`, overrideFile: chooseData, wantErrors: []string{"x-troupe.copy_binds: app.conf is a file"}},
		"a source":      {webKeys: `x-troupe: {copy_binds: ./data}`, wantErrors: []string{`x-troupe.copy_binds: "./data" must list paths in the container`}},
	}.run(t)
}
