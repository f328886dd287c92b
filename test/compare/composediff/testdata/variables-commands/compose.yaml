services:
  neither: {image: "entrypoint:1"}
  command:
    image: entrypoint:1
    command: one "two words" 'three'
  entrypoint: {image: "entrypoint:1", entrypoint: [serve, own]}
  cleared: {image: "entrypoint:1", entrypoint: [], command: [serve, only]}
