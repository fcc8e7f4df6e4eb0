package runtime

// LogSpecFile is the file in [ContainerSpec.LogDir] that holds the spec of the container's task, as JSON.
const LogSpecFile = "spec.json"
