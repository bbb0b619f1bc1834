#!/usr/bin/env bash
# Counts the instructions of a request, which unlike its time hardly depend on what else the machine does. See --help.
exec "$(dirname "$0")/throughput.sh" instructions "$@"
