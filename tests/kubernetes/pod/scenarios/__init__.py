"""The scenarios of the chart on a real node. Each gets a release that is not installed yet, and disturbs it in steps.

Every step ends when exactly the wanted pods are ready and are the members of the first cluster. After the last step,
each member must have every acknowledged write. Waits are reported and never asserted.
"""
