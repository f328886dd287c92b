package convert

import (
	"testing"
	"testing/fstest"
)

// These tests check the translation of Compose's volumes, bind mounts, secrets and configs.
//
// Each row converts the project "shop", whose service "web" has an image and the row's webKeys. Strings are YAML
// without the outer braces. want is a subset of the result: objects by KIND/NAME, web's pod and container, or the
// whole plan. In it, {} matches any mapping. wantWarnings and wantErrors are the beginnings of all messages.
// With cliOnNode, the CLI runs on that node, and bind mounts are host paths. Without it, they are copied.

// hostFiles is the disk of all examples. The project is in /srv/shop.
var hostFiles = memoryDisk{fstest.MapFS{
	"srv/shop/app.conf":       {Data: []byte("conf"), Mode: 0o644},
	"srv/shop/run.sh":         {Data: []byte("run"), Mode: 0o700},
	"srv/shop/large.db":       {Data: make([]byte, 2<<20)},
	"srv/shop/data/uploads/a": {},
	"etc/localtime":           {Data: []byte("TZif")},
}}

func TestVolumesBecomePVCs(t *testing.T) {
	examples{
		// As in Docker, a volume reserves no space (thin), and starts with the image's files (filled).
		// Recreate keeps an old and a new pod from writing to it together.
		"named volumes are thin, and filled unless nocopy": {
			webKeys:      `volumes: ["db_data:/a:ro", "cache:/b:nocopy", {type: volume, source: db_data, target: /c, volume: {subpath: sub}}]`,
			topLevelKeys: `volumes: {db_data: {}, cache: {name: other}, unused: {}}`,
			want: `PersistentVolumeClaim/db-data: {metadata: {annotations: {troupe.sh/thin: "true", compose.troupe.sh/default-size: 100Gi}}}, PersistentVolumeClaim/unused: absent,
				podAnnotations: {troupe.sh/fill-from-image: db-data}, Deployment/web: {spec: {strategy: {type: Recreate}}},
				container: {volumeMounts: [{name: db-data, readOnly: true}, {name: other}, {name: db-data, subPath: sub}]}`,
			wantWarnings: []string{`volume "cache": name: other projects do not share the PVC "other"`}, // in Docker, they would
		},
		// The suffix is a hash of service and path. If it changed, users would get a new, empty PVC.
		"an anonymous volume has a stable name, also through volumes_from": {
			webKeys:       `volumes_from: ["db:ro"]`,
			otherServices: `db: {image: db, volumes: [/data]}`,
			want:          `PersistentVolumeClaim/db-data-907f5d: {}, container: {volumeMounts: [{name: db-data-907f5d, readOnly: true}]}`,
			wantWarnings:  []string{"volumes_from: shares only"},
		},
		"external": {
			webKeys:      `volumes: ["media:/a"]`,
			topLevelKeys: `volumes: {media: {external: true}}`,
			want:         `PersistentVolumeClaim/media: absent, plan: {External: [{Kind: PersistentVolumeClaim, Name: media}]}`,
		},
		"NFS": {
			webKeys:      `volumes: ["media:/a"]`,
			topLevelKeys: `volumes: {media: {driver_opts: {type: nfs, o: "addr=nas,rw", device: ":/media"}}}`,
			want:         `pod: {volumes: [{nfs: {server: nas, path: /media}}]}`,
		},
		"a plugin": {webKeys: `volumes: ["media:/a"]`, topLevelKeys: `volumes: {media: {driver: rclone}}`, wantErrors: []string{`volume "media": driver`}},
		"memory": {
			webKeys:      `tmpfs: "/tmp:size=8m", shm_size: 1g`,
			want:         `pod: {volumes: [{emptyDir: {medium: Memory, sizeLimit: 8Mi}}, {emptyDir: {sizeLimit: 1Gi}}]}`,
			wantWarnings: []string{"tmpfs: keeps its files"},
		},
	}.run(t)
}

func TestSharedVolumesStayOnOneNode(t *testing.T) {
	examples{
		// "both" needs "one" and "two" on the same node. If web starts first, listing "two" creates it there.
		"a pod lists the volumes that its neighbours share": {
			webKeys:       `volumes: ["one:/a"]`,
			otherServices: `both: {image: x, volumes: ["one:/a", "two:/b"]}, db: {image: x, volumes: ["two:/b", "own:/own"]}`,
			topLevelKeys:  `volumes: {one: {}, two: {}, own: {}}`,
			want:          `pod: {volumes: [{name: one}, {name: two}]}, container: {volumeMounts: [{name: one}]}`,
		},
		"a neighbour's host path pins the pod": {
			webKeys:       `volumes: ["one:/a"]`,
			otherServices: `db: {image: x, volumes: ["one:/a", "./data:/data"]}`,
			topLevelKeys:  `volumes: {one: {}}`,
			cliOnNode:     "n1",
			want:          `pod: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [{values: [n1]}]}]}}}}`,
		},
	}.run(t)
}

func TestBindMountsAreLiveOnANode(t *testing.T) {
	examples{
		"a new directory and a file": {
			webKeys:   `volumes: ["./new:/a:rslave", "./app.conf:/b"]`,
			cliOnNode: "n1",
			want: `plan: {Imports: absent}, container: {volumeMounts: [{mountPropagation: HostToContainer}, {}]},
				pod: {affinity: {nodeAffinity: {}}, volumes: [{hostPath: {path: /srv/shop/new, type: DirectoryOrCreate}}, {hostPath: {type: ""}}]}`,
		},
		// Many apps mount this file. It is copied into a Secret, so that they can still change nodes.
		"the time zone pins nothing": {webKeys: `volumes: ["/etc/localtime:/etc/localtime"]`, cliOnNode: "n1", want: `pod: {affinity: absent, volumes: [{secret: {}}]}`},
		"a path that must exist": {
			webKeys:    `volumes: [{type: bind, source: ./new, target: /a, bind: {create_host_path: false}}]`,
			cliOnNode:  "n1",
			wantErrors: []string{"volumes: /srv/shop/new does not exist"},
		},
	}.run(t)
}

func TestBindMountsAreCopiedElsewhere(t *testing.T) {
	examples{
		"nested directories share a PVC": {
			webKeys:       `volumes: ["./data/uploads:/a"]`,
			otherServices: `db: {image: x, volumes: ["./data/:/data"]}`,
			want: `plan: {Imports: [{PVC: bind-data, Directory: /srv/shop/data}]},
				container: {volumeMounts: [{name: bind-data, subPath: uploads}]}, podAnnotations: {troupe.sh/fill-from-image: absent}`,
			wantWarnings: []string{"volumes: data/uploads is part of the copy of data"},
		},
		"the outer directory can be a volume's relative device": {
			webKeys:      `volumes: ["all:/a", "./data/uploads:/b"]`,
			topLevelKeys: `volumes: {all: {driver_opts: {type: none, o: bind, device: ./data}}}`,
			want:         `container: {volumeMounts: [{name: bind-data}, {name: bind-data, subPath: uploads}]}`,
			wantWarnings: []string{`volume "all": driver_opts: is treated as a bind mount`, "volumes: data/uploads is part of"},
		},
		// The suffix is a hash of the path, which distinguishes ../new from ./new.
		"a missing directory": {
			webKeys:      `volumes: ["../new:/a"]`,
			want:         `PersistentVolumeClaim/bind-new-3323f7: {}, plan: {Imports: absent}`,
			wantWarnings: []string{"volumes: ../new does not exist"},
		},
		// The copies belong to root, so they must be readable for all users of the container.
		"files stay executable": {
			webKeys:      `volumes: ["./app.conf:/a", "./run.sh:/b:ro"]`,
			want:         `pod: {volumes: [{secret: {items: [{mode: 0444}]}}, {secret: {items: [{mode: 0555}]}}]}`,
			wantWarnings: []string{"volumes: the copy of app.conf is read-only", "volumes: all users of the container can read the copy of run.sh"},
		},
		"a directory that no service writes to": {
			webKeys:       `volumes: ["./data:/a:ro", "./new:/b:ro"]`,
			otherServices: `job: {image: x, profiles: [off], volumes: ["./new/files:/a"]}`,
			want:          `plan: {ReadOnlyCopies: [bind-data]}`,
			wantWarnings:  []string{"volumes: new does not exist"},
		},
		"a large file": {webKeys: `volumes: ["./large.db:/a"]`, wantErrors: []string{"volumes: /srv/shop/large.db is not a regular file of at most 1 MiB"}},
		"the host's root is never copied": {
			webKeys:      `volumes: ["/:/a:ro", "./data:/b"]`,
			want:         `pod: {volumes: [{hostPath: {path: /}}, {name: bind-data}]}`,
			wantWarnings: []string{"volumes: / refers to whichever node"},
		},
	}.run(t)
}

func TestSecretsAndConfigsAreMountedFiles(t *testing.T) {
	examples{
		// The Secret's key is the target and its hash. YQ== is "a" in base64.
		"default targets": {
			webKeys:      `secrets: [{source: key, mode: "0400"}], configs: [motd]`,
			topLevelKeys: `secrets: {key: {file: run.sh}}, configs: {motd: {content: a}}`,
			want: `container: {volumeMounts: [{mountPath: /run/secrets/key}, {mountPath: /motd, subPath: motd-9f20e7}]},
				pod: {volumes: [{secret: {items: [{mode: 0400}]}}, {}]}, Secret/web-files: {data: {motd-9f20e7: YQ==}}`,
		},
		"external": {
			webKeys:      `secrets: [api_key], configs: [motd]`,
			topLevelKeys: `secrets: {api_key: {external: true}}, configs: {motd: {external: true}}`,
			want:         `plan: {External: [{Kind: Secret, Name: api-key}, {Kind: ConfigMap, Name: motd}]}`,
		},
		"as in Docker, mode does not hide a file that all users can read": {
			webKeys:      `user: "1000", secrets: [{source: key, mode: "0400"}]`,
			topLevelKeys: `secrets: {key: {file: app.conf}}`,
			want:         `pod: {volumes: [{secret: {items: [{mode: 0444}]}}]}`,
		},
		"a private file": {
			webKeys:      `secrets: [key, {source: key, target: public, mode: "0444"}]`,
			topLevelKeys: `secrets: {key: {file: run.sh}}`,
			want:         `plan: {Services: [{FileOwners: absent}]}`,
			wantWarnings: []string{`secrets: all users of the container can read /run/secrets/key, unlike its source; to restrict it, add {uid: "0", gid: "0", mode: 0700}`},
		},
		// The volume's own mode is for a node that cannot set the owner.
		"an owner": {
			webKeys:      `configs: [{source: motd, uid: "999", gid: "5", mode: "0600"}]`,
			topLevelKeys: `configs: {motd: {content: a}}`,
			want:         `plan: {Services: [{FileOwners: ["motd-6d9e67=999:5:0600"]}]}, pod: {volumes: [{name: motd-6d9e67, secret: {items: [{mode: 0644}]}}]}`,
		},
		"an owner without a mode": {
			webKeys:      `secrets: [{source: key, uid: "999"}]`,
			topLevelKeys: `secrets: {key: {file: run.sh}}`,
			wantWarnings: []string{"secrets: all users of the container can read /run/secrets/key, unlike its source; to restrict it, add {mode: 0700}"},
		},
		"an owner's name": {
			webKeys:      `configs: [{source: motd, uid: www}]`,
			topLevelKeys: `configs: {motd: {content: a}}`,
			wantWarnings: []string{"configs: uid and gid are ignored"},
		},
		"an unset variable": {webKeys: `secrets: [key]`, topLevelKeys: `secrets: {key: {environment: UNSET}}`, wantErrors: []string{`secrets: "key" needs the variable UNSET`}},
	}.run(t)
}
