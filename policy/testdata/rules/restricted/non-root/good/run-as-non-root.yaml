container: {nonRoot: true}
