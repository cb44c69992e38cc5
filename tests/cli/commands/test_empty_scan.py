"""A scan that finds nothing in namespace 0 says where Redis's keys are."""


def test_only_the_namespace_that_redis_does_not_use_gets_a_note(command, cores):
    assert "need no --namespace" in command("scan --namespace 0").err
    assert "namespace" not in command("scan").err
